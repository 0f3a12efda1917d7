package vm

import (
	"context"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

const (
	reasonDiskFull    = "DiskFull"
	reasonDiskHasRoom = "DiskHasRoom"

	// stallPoll is the interval at which the agent looks at the guest's state. No event says that a disk has room again,
	// and a connection that waits for qemu's events would keep all others out.
	stallPoll = 2 * time.Second
	// fullDiskQuiet is the shortest time between two warnings about a disk that is full again and again.
	fullDiskQuiet = 5 * time.Minute
)

// stalled reports whether [VM.keepRunning] ends a state. The command stop does not change such a state.
func stalled(status monitor.Status) bool {
	return status == monitor.IOError || status == monitor.Asleep
}

// keepRunning continues a guest that a full disk has stopped or that has gone to sleep, until qemu ends.
func (v *VM) keepRunning(p *process) {
	var warned time.Time
	var full bool // the last event was the warning
	for p.Control && timeutil.Sleep(p.ctx, stallPoll) {
		err := v.poll(p, func(q monitor.Monitor, status monitor.Status) error {
			switch {
			case p.saving.Load(): // the disks must stay as they are
			case status == monitor.Asleep:
				return q.Wake(p.ctx)
			case status == monitor.IOError:
				if !full && time.Since(warned) >= fullDiskQuiet {
					full, warned = true, time.Now()
					v.event(true, reasonDiskFull, "The VM is paused until the storage of its disk %.500s has room",
						fullDisks(p.ctx, q))
				}
				return q.Continue(p.ctx)
			case status == monitor.Running && full:
				full = false
				v.event(false, reasonDiskHasRoom, "The VM continues, because the storage of its disks has room again")
			}
			return nil
		})
		if err != nil && p.ctx.Err() == nil && !monitor.Disconnected(err) {
			v.log.Warn("continuing paused VM failed, retrying", "error", err)
		}
	}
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
