package monitor

import (
	"context"
	"slices"
	"strings"
)

// A Status is qemu's state of a guest (qapi/run-state.json).
type Status string

const (
	NotStarted Status = "prelaunch"
	Running    Status = "running"
	Paused     Status = "paused"
	// IOError is the state in which qemu holds a write that has failed for lack of space. It repeats the write when the
	// guest continues, and stops again if that fails. The guest sees no error.
	IOError Status = "io-error"
	// Asleep is ACPI's state S3, which a machine without the firmware options has.
	Asleep   Status = "suspended"
	ShutDown Status = "shutdown"
	Panicked Status = "guest-panicked"
	// InternalError is the state after an instruction that KVM cannot run. Only a reset ends it.
	InternalError Status = "internal-error"
)

// Status returns the state of the guest.
func (m Monitor) Status(ctx context.Context) (Status, error) {
	var guest struct{ Status Status }
	err := m.Run(ctx, "query-status", nil, &guest)
	return guest.Status, err
}

// Continue lets the guest run.
func (m Monitor) Continue(ctx context.Context) error { return m.Run(ctx, "cont", nil, nil) }

// Wake ends the state [Asleep].
func (m Monitor) Wake(ctx context.Context) error { return m.Run(ctx, "system_wakeup", nil, nil) }

// Reset makes the guest boot when it runs.
func (m Monitor) Reset(ctx context.Context) error { return m.Run(ctx, "system_reset", nil, nil) }

// Stop stops the guest, and flushes its disks. It wakes the guest first if necessary. qemu 7.2 does not save that a
// guest sleeps, so nothing would wake it after a resume. The state [IOError] stays.
func (m Monitor) Stop(ctx context.Context) error {
	ctx, cancel := m.limit(ctx)
	defer cancel()
	for {
		if err := m.Run(ctx, "stop", nil, nil); err != nil {
			return err
		}
		if status, err := m.Status(ctx); err != nil || status != Asleep {
			return err
		}
		if err := m.Wake(ctx); err != nil {
			return err
		}
	}
}

// OutliveGuest keeps qemu from ending at a shutdown, even while the agent is down.
func (m Monitor) OutliveGuest(ctx context.Context) error {
	return m.Run(ctx, "set-action", Args{"shutdown": "pause"}, nil)
}

// Exit ends qemu with an exit code. An even code other than 0 is increased by 1.
func (m Monitor) Exit(ctx context.Context, code int) error {
	if code == 0 {
		return m.Run(ctx, "quit", nil, nil)
	}
	// In qemu 10, the device requests a shutdown, which would only pause the guest again.
	if err := m.Run(ctx, "set-action", Args{"shutdown": "poweroff"}, nil); err != nil {
		return err
	}
	_, err := m.text(ctx, exitCommand(code))
	return err
}

// text runs a command of the [Text] monitor.
func (m Monitor) text(ctx context.Context, line string) (output string, err error) {
	err = m.Run(ctx, "human-monitor-command", Args{"command-line": line}, &output)
	return output, err
}

// Ports are the character devices of a machine.
type Ports []port

type port struct {
	Filename string
	Open     bool `json:"frontend-open"`
}

// IsOpen reports whether the guest has opened the port behind a socket.
func (all Ports) IsOpen(socket string) bool {
	return slices.ContainsFunc(all, func(p port) bool { return p.Open && strings.Contains(p.Filename, socket) })
}

// Ports asks for the ports. qemu has events only for those with an ID.
func (m Monitor) Ports(ctx context.Context) (all Ports, err error) {
	err = m.Run(ctx, "query-chardev", nil, &all)
	return all, err
}
