package vm

import (
	"errors"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	reasonDiskFull    = "DiskFull"
	reasonDiskHasRoom = "DiskHasRoom"

	// statusIOError is the state in which qemu holds a write that has failed for lack of space. It repeats the write when
	// the guest continues, and stops again if that fails. The guest sees no error.
	statusIOError = "io-error"
	// statusAsleep is ACPI's state S3, which a machine without the firmware options has.
	statusAsleep = "suspended"

	// stallPoll is the interval at which the agent looks at the guest's state. No event says that a disk has room again,
	// and a connection that waits for qemu's events would keep all others out.
	stallPoll = 2 * time.Second
	// fullDiskQuiet is the shortest time between two warnings about a disk that is full again and again.
	fullDiskQuiet = 5 * time.Minute
)

// stalled reports whether [VM.keepRunning] ends a state. The command stop does not change such a state.
func stalled(status string) bool { return status == statusIOError || status == statusAsleep }

// keepRunning continues a guest that a full disk has stopped or that has gone to sleep, until qemu ends.
func (v *VM) keepRunning(p *process) {
	var warned time.Time
	var full bool // the last event was the warning
	for p.Control && timeutil.Sleep(p.ctx, stallPoll) {
		err := v.poll(p, func(q *qmp, status string) error {
			switch {
			case p.saving.Load(): // the disks must stay as they are
			case status == statusAsleep:
				return q.run("system_wakeup", nil, nil)
			case status == statusIOError:
				if !full && time.Since(warned) >= fullDiskQuiet {
					full, warned = true, time.Now()
					v.event(true, reasonDiskFull, "The VM is paused until the storage of its disk %.500s has room",
						fullDisks(q))
				}
				return q.run("cont", nil, nil)
			case status == statusRunning && full:
				full = false
				v.event(false, reasonDiskHasRoom, "The VM continues, because the storage of its disks has room again")
			}
			return nil
		})
		if err != nil && p.ctx.Err() == nil && !disconnected(err) {
			v.log.Warn("continuing paused VM failed, retrying", "error", err)
		}
	}
}

// stopAwake stops a guest, and wakes it first if necessary. qemu 7.2 does not save that a guest sleeps, so nothing
// would wake it after a resume.
func (m *qmp) stopAwake() error {
	for {
		var guest struct{ Status string }
		err := errors.Join(m.run("stop", nil, nil), m.run("query-status", nil, &guest))
		if err != nil || guest.Status != statusAsleep {
			return err
		}
		if err := m.run("system_wakeup", nil, nil); err != nil {
			return err
		}
	}
}

// fullDisks names the disks whose writes have failed.
func fullDisks(q *qmp) string {
	var drives []struct {
		Device string
		Status string `json:"io-status"`
	}
	_ = q.run("query-block", nil, &drives) // the next command fails, too
	var names []string
	for _, d := range drives {
		if d.Status == "nospace" {
			names = append(names, strings.TrimPrefix(d.Device, "vol-"))
		}
	}
	return strings.Join(names, ", ")
}
