package machine

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// A Phase is what a machine is doing.
type Phase string

const (
	// Waiting means that the guest has not run. qemu may be loading its memory.
	Waiting Phase = "waiting"
	Running Phase = "running"
	// DiskFull and Asleep last until [Machine.KeepRunning] ends them.
	DiskFull Phase = "disk full"
	Asleep   Phase = "asleep"
	// Saving means that the guest was stopped for a save, which may be complete. Its disks must stay as they are.
	Saving Phase = "saving"
	// Paused means that the guest stands still for a reason that the agent does not know.
	Paused Phase = "paused"
	// Ended means that the guest has shut down or crashed.
	Ended Phase = "ended"
	// Broken means that the guest cannot go on, although qemu stays. Its memory is worthless.
	Broken Phase = "broken"
)

// Marks are what the client has stored about a machine.
type Marks struct {
	// Suspends is true if the pod asks for a suspend at its end.
	Suspends bool
	// Saved is true if the root volume has a complete memory.
	Saved bool
}

// stalled reports whether qemu's command stop leaves a status as it is.
func stalled(status monitor.Status) bool {
	return status == monitor.IOError || status == monitor.Asleep
}

// Derive returns the phase. It needs nothing that an agent would lose at its restart.
func Derive(status monitor.Status, stored Marks) Phase {
	if stored.Suspends && (status == monitor.Paused || stalled(status) && stored.Saved) {
		return Saving
	}
	switch status {
	case monitor.NotStarted:
		return Waiting
	case monitor.Running:
		return Running
	case monitor.IOError:
		return DiskFull
	case monitor.Asleep:
		return Asleep
	case monitor.ShutDown, monitor.Panicked:
		return Ended
	case monitor.InternalError:
		return Broken
	}
	return Paused
}

// Alive reports whether the guest runs, or will do so again by itself.
func (p Phase) Alive() bool { return p == Running || p == DiskFull || p == Asleep }
