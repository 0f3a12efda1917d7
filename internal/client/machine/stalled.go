package machine

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

const (
	reasonDiskFull    = "DiskFull"
	reasonDiskHasRoom = "DiskHasRoom"
	reasonBroken      = "GuestBroken"

	// brokenCode is the exit code of qemu for the phase [Broken], as after a panic of the guest.
	brokenCode = 1

	// stallPause is the time between two tries to continue a guest. No event says that a disk has room again.
	stallPause = 2 * time.Second
	// fullDiskQuiet is the shortest time between two warnings about a disk that is full again and again.
	fullDiskQuiet = 5 * time.Minute
)

// KeepRunning continues a guest that a full disk has stopped or that has gone to sleep, and ends one that is [Broken].
// It returns when qemu ends.
func (m *Machine) KeepRunning() {
	stopped, stop := m.Monitor.Watch(monitor.Stopped, monitor.FellAsleep)
	defer stop()
	s := &stall{machine: m}
	for checked := time.Now(); m.Control && timeutil.Sleep(m.ctx, time.Until(checked.Add(stallPause))); {
		err := m.Do(m.ctx, Check, s.end)
		checked = time.Now()
		if err == nil && !s.reported {
			select {
			case <-stopped:
			case <-m.ctx.Done():
			}
		} else if err != nil && m.ctx.Err() == nil && !errors.Is(err, ErrSuspended) && !errors.Is(err, ErrEnded) {
			m.Log.Warn("continuing paused VM failed, retrying", "error", err)
		}
	}
}

// EndBroken ends a qemu in the phase [Broken], and waits for that.
func (m *Machine) EndBroken() error {
	if err := m.Monitor.Patient().Exit(m.ctx, brokenCode); err != nil && !monitor.Disconnected(err) {
		return err
	}
	m.Events.Warn(reasonBroken, "The VM has ended, because KVM cannot run one of the guest's instructions. "+
		"Its memory is not saved")
	<-m.ctx.Done()
	return nil
}

// A stall has what the pod's events say about a full disk.
type stall struct {
	machine *Machine
	warned  time.Time
	// reported is true if the last event was the warning.
	reported bool
}

func (s *stall) end(ctx context.Context) error {
	m := s.machine
	switch phase, err := m.Phase(ctx); {
	case err != nil:
		return err
	case phase == Broken:
		return m.EndBroken()
	case phase == Asleep:
		return m.Monitor.Wake(ctx)
	case phase == DiskFull:
		if !s.reported && time.Since(s.warned) >= fullDiskQuiet {
			s.reported, s.warned = true, time.Now()
			m.Events.Warn(reasonDiskFull, "The VM is paused until the storage of its disk %.500s has room",
				fullDisks(ctx, m.Monitor))
		}
		return m.Monitor.Continue(ctx)
	case phase == Running && s.reported:
		s.reported = false
		m.Events.Note(reasonDiskHasRoom, "The VM continues, because the storage of its disks has room again")
	}
	return nil
}

// fullDisks names the disks whose writes have failed.
func fullDisks(ctx context.Context, q monitor.Monitor) string {
	drives, _ := q.Drives(ctx) // the next command fails, too
	var names []string
	for _, d := range drives {
		if d.IsFull() {
			names = append(names, strings.TrimPrefix(d.Device, "vol-"))
		}
	}
	return strings.Join(names, ", ")
}
