package vm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The reasons of a VM's events.
const (
	reasonFailedStart   = "Failed" // as on a kubelet
	reasonImageIgnored  = "ImageIgnored"
	reasonFailedResize  = "VolumeResizeFailed" // as on a kubelet
	reasonSuspended     = "Suspended"
	reasonFailedSuspend = "FailedSuspend"
	reasonFailedFlush   = "FailedGuestSync"
	reasonFailedTPM     = "FailedTPM"
	reasonResumed       = "Resumed"
	reasonFailedResume  = "FailedResume"
)

// process is a qemu process whose start the agent has allowed.
type process struct {
	*qemuproc.Process
	ctx     context.Context // ends with the process or the agent
	Monitor monitor.Monitor
	// control is held while the socket vmspec.Control is in use.
	control sync.Mutex
	// saving is true from the request to suspend until the end of the process, or the failure of the save.
	saving atomic.Bool
	// link is nil if the machine has no port for the guest program.
	link *link
	// usesGuestAgent is true after the event about qemu-guest-agent.
	usesGuestAgent atomic.Bool
	disks          diskWork
}

func (v *VM) newProcess(ctx context.Context, qemu *qemuproc.Process) *process {
	socket := vmspec.Control
	if !qemu.Control {
		socket = vmspec.QMPMonitor
	}
	return &process{Process: qemu, ctx: ctx, Monitor: monitor.New(ctx, v.path(socket))}
}

func (v *VM) event(warning bool, reason, format string, args ...any) {
	if v.record.Event != nil {
		v.record.Event(agentapi.Event{Warning: warning, Reason: reason, Message: fmt.Sprintf(format, args...)})
	}
}

// reportStart records an event for an error that prevents the start, unless the last one was the same.
func (v *VM) reportStart(err error) error {
	if err != nil && err.Error() != v.startError {
		v.startError = err.Error()
		v.event(true, reasonFailedStart, "Cannot start the VM: %v", err)
	}
	return err
}

// beforeStart checks the disks of a waiting qemu, creates what it needs beside them, and limits it.
func (v *VM) beforeStart(qemu *qemuproc.Process) error {
	m, err := v.machine()
	if err == nil {
		err = errors.Join(v.lockClaims(qemu), v.makeJail())
	}
	if err == nil && m.Root != nil {
		err = v.files().MakeMemoryDisk(qemu.Uses(vmspec.MemoryDisk))
	}
	if err == nil && qemu.Uses(guestapi.Disk) {
		err = v.makeProgramDisk()
	}
	if err == nil {
		err = v.files().CheckDrives(qemu)
	}
	if err == nil {
		err = v.forgetGrowth()
	}
	if err == nil {
		err = v.joinCgroup(qemu)
	}
	if err == nil && qemu.TPM {
		err = v.startTPM(qemu.PID, m.TPMUser)
	}
	return v.reportStart(err)
}

// makeJail creates the root directory of qemu. Its only file has the name servers for qemu's user network.
func (v *VM) makeJail() error {
	const resolvers = "/etc/resolv.conf"
	data, err := os.ReadFile(resolvers)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	jail := v.path(vmspec.Jail)
	file := filepath.Join(jail, resolvers)
	if old, err := os.ReadFile(file); err == nil && string(old) == string(data) {
		return nil // a VM can restart on a full disk
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	// Chmod, because of the umask.
	return errors.Join(os.Chmod(jail, 0o755), os.Chmod(filepath.Dir(file), 0o755),
		os.WriteFile(file, data, 0o644), os.Chmod(file, 0o644))
}

// afterStart takes over a qemu process, also one that an earlier agent has started. Call the returned function
// when the process has ended.
func (v *VM) afterStart(ctx context.Context, qemu *qemuproc.Process) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	p := v.newProcess(ctx, qemu)
	p.disks.changed = make(chan struct{}, 1)
	var running sync.WaitGroup
	stop = func() { v.process.Store(nil); cancel(); running.Wait() }
	if qemu.Uses(guestapi.Disk) {
		p.link = &link{changed: make(chan struct{})}
		running.Go(func() { v.connectProgram(p) })
		running.Go(func() { v.watchPorts(p) })
	}
	v.process.Store(p)
	running.Go(func() { v.guestAgent().awaitThaw(ctx) }) // after an agent that was killed
	running.Go(func() {
		// The pause also hides the errors of a qemu that is about to exit.
		for err := v.runGuest(p); err != nil && timeutil.Sleep(ctx, retryPause); err = v.runGuest(p) {
			v.log.Warn("starting guest failed, retrying", "error", v.reportStart(err))
		}
		running.Go(func() { v.tendDisks(p) })
		v.keepRunning(p)
	})
	if !v.command.exists.Load() { // otherwise, superviseCommand does it
		id := v.socketID()
		running.Go(func() { v.forwardStop(ctx, id, Exit{}) })
	}
	return stop
}

// runGuest lets the guest of a VM with a root volume run. It asks qemu how far an earlier agent has come.
func (v *VM) runGuest(p *process) error {
	m, err := v.machine()
	if err != nil || m.Root == nil {
		return err
	}
	return v.control(p, func(q monitor.Monitor, status monitor.Status) error {
		switch {
		case m.Root.Suspend != nil && (status == monitor.Paused || stalled(status) && v.files().Has(diskfile.SavedFile)):
			return v.suspend(p, q, status, m.Root)
		case status == monitor.Running || stalled(status):
			// An earlier agent may have ended right after the resume, or before a save.
			err := v.limitFor(p.Process, guestRuns)
			v.forgetMemory(p, q)
			return err
		case status != monitor.NotStarted:
			return nil
		}
		if err := errors.Join(v.files().CheckOpened(p.Process), checkReferences(p.ctx, q, m.Root)); err != nil {
			return errors.Join(v.reportStart(err), syscall.Kill(p.PID, syscall.SIGKILL))
		}
		resumed, err := v.resume(p, q, m.Root)
		if err != nil {
			return err
		}
		v.checkRoot(p.ctx, q, m.Root)
		if err := v.continueGuest(p, q); err != nil {
			return err
		}
		if resumed {
			v.Changed()
			v.event(false, reasonResumed, "Resumed the VM from the memory in claim %s", m.Root.Claim)
		}
		v.forgetMemory(p, q)
		return nil
	})
}

var errNoControl = errors.New("the VM has the first definition of the machine, without a control socket: recreate the pod")

// control calls f with a connection to qemu and the state of the guest. f has the time to save or load a memory.
func (v *VM) control(p *process, f func(q monitor.Monitor, status monitor.Status) error) error {
	return v.controlUntil(p.ctx, p, p.Monitor.Patient(), f)
}

// poll is [VM.control] for a check that is repeated. It gives way to a suspend: with a small CPU limit, each answer of
// qemu can take a second of the grace period.
func (v *VM) poll(p *process, f func(q monitor.Monitor, status monitor.Status) error) error {
	if p.saving.Load() {
		return nil
	}
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	go func() {
		defer cancel()
		for timeutil.Sleep(ctx, 50*time.Millisecond) && !p.saving.Load() {
		}
	}()
	if err := v.request(ctx, p, f); ctx.Err() == nil {
		return err
	}
	return nil
}

func (v *VM) controlUntil(
	ctx context.Context, p *process, q monitor.Monitor, f func(q monitor.Monitor, status monitor.Status) error,
) error {
	if !p.Control {
		return errNoControl
	}
	p.control.Lock()
	defer p.control.Unlock()
	status, err := q.Status(ctx)
	if err != nil {
		return err
	}
	return f(q, status)
}

// checkRoot grows the root disk to the size of its claim, and reports an image that the disk was not made from. The VM
// starts in any case.
func (v *VM) checkRoot(ctx context.Context, q monitor.Monitor, root *vmspec.Root) {
	if image, err := safefile.ReadSmall(v.path(diskfile.ImageFile)); err == nil && root.SizeMB > 0 && string(image) != root.Image {
		v.event(true, reasonImageIgnored, "The root disk in claim %s was made from image %.200q, and is kept. "+
			"To start from image %q, use a new claim", root.Claim, image, root.Image)
	}
	size, err := diskfile.Qcow2Size(v.path(vmspec.RootDisk))
	if want := uint64(root.SizeMB) * mebibyte; err == nil && size < want {
		err = q.Resize(ctx, vmspec.RootDrive, int64(want))
	}
	if err != nil {
		v.event(true, reasonFailedResize, "Cannot grow the root disk to %d MiB: %v", root.SizeMB, err)
	}
}
