// Package machine owns a running qemu: its monitor, its phase, its limits, and the operation that works on it. It knows
// neither Nomad's task nor a container.
//
// vm.VM lasts as long as the allocation. For each qemu process, it makes one [Machine], and one owner of each part from
// the packages below: monitor, guest, livedisk and savedmemory. Only the Machine lets the guest run.
//
//   - The phase is not stored. [Derive] computes it from qemu's status and the marks on the disk, so a restarted agent
//     takes the same way as the first one.
//   - One operation runs at a time: the start, a copy, a growth or a suspend. A suspend cancels copies and growth, and
//     waits for a start. A suspend on trial keeps the guest standing until the pod ends, or lets it go on.
//   - The QMP connection lasts as long as qemu, so an idle VM gets no new one, also not for metrics. It carries one
//     request at a time. It ends after a message of over 1 MiB, a flood of events, or a request without an answer. The
//     next request connects again.
//   - A kill and the power button use qemu's text monitor, and wait for no operation. During a save, and if the monitor
//     does not answer, as with hanging storage, a kill is SIGKILL.
//   - Version 1 of the machine has no control socket without a root volume. Each reading of its metrics connects to the
//     text monitor.
package machine

import (
	"context"
	"fmt"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Events records the events of a pod. It may be nil.
type Events func(agentapi.Event)

// Note records a normal event.
func (e Events) Note(reason, format string, args ...any) {
	e.record(agentapi.Event{Reason: reason, Message: fmt.Sprintf(format, args...)})
}

// Warn records a warning.
func (e Events) Warn(reason, format string, args ...any) {
	e.record(agentapi.Event{Warning: true, Reason: reason, Message: fmt.Sprintf(format, args...)})
}

func (e Events) record(event agentapi.Event) {
	if e != nil {
		e(event)
	}
}

// Config describes a qemu that has been allowed to open its disks.
type Config struct {
	*qemuproc.Process
	Dir    diskfile.Dir
	Limits *Limits
	// Suspends returns [Marks.Suspends].
	Suspends func() bool
	Events   Events
	Log      hclog.Logger
}

// A Machine owns one qemu process. Only it lets the guest run.
type Machine struct {
	Config
	Monitor monitor.Monitor

	ctx        context.Context
	operations operations
}

// New takes over a qemu process. ctx must end with the process, or with the agent.
func New(ctx context.Context, c Config) *Machine {
	socket := vmspec.Control
	if !c.Control { // it has this one if the container has a command
		socket = vmspec.QMPMonitor
	}
	return &Machine{
		Config: c, Monitor: monitor.New(ctx, c.Dir.Path(socket)), ctx: ctx,
		operations: operations{turn: make(chan struct{}, 1), begun: map[*operation]bool{}},
	}
}

// Context returns the context of [New].
func (m *Machine) Context() context.Context { return m.ctx }

// Phase asks qemu what the machine is doing.
func (m *Machine) Phase(ctx context.Context) (Phase, error) { return m.phase(ctx, m.Monitor) }

// AwaitPhase is [Machine.Phase] for a qemu that may be saving or loading a memory, such as for an earlier agent.
func (m *Machine) AwaitPhase() (Phase, error) { return m.phase(m.ctx, m.Monitor.Patient()) }

func (m *Machine) phase(ctx context.Context, q monitor.Monitor) (Phase, error) {
	status, err := q.Status(ctx)
	var stored Marks
	if err == nil && status != monitor.Running { // the volume's storage may hang
		stored.Suspends = m.Suspends()
		stored.Saved = stored.Suspends && stalled(status) && m.Dir.Has(diskfile.SavedFile)
	}
	return Derive(status, stored), err
}

// Continue lets the guest run, within its limits. Only an operation may call it.
func (m *Machine) Continue() error {
	if err := m.Limits.Enter(m.Process, Running); err != nil {
		return err
	}
	return m.Monitor.Patient().Continue(m.ctx)
}

// StopForSave stops the guest, and lifts its limits. Only an operation of the rank [Suspend] may call it.
func (m *Machine) StopForSave() error {
	if err := m.Limits.Enter(m.Process, Saving); err != nil {
		m.Log.Warn("lifting limits of VM for its save failed", "error", err) // it may succeed within them
	}
	return m.Monitor.Patient().Stop(m.ctx)
}

// Kill ends qemu without waiting for an operation or a monitor.
func (m *Machine) Kill() error { return syscall.Kill(m.PID, syscall.SIGKILL) }
