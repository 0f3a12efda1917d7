package vm

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The disks in claims can grow, and can be copied, while the guest runs. Only one of these happens at a time, and
// neither during a suspend.

// A claimDisk is a disk in a claim that the guest can write to.
type claimDisk struct {
	qemuproc.Drive
	// volume is the directory of the claim, and name that of the file in it.
	volume, name string
}

func (d claimDisk) path() string { return filepath.Join(d.volume, d.name) }

func (v *VM) claimDisks(qemu *qemuproc.Process) (disks []claimDisk) {
	for _, d := range qemu.Drives {
		file, _ := v.files().ClaimFile(d) // qemu cannot start without the link
		if d.File == vmspec.RootDisk {
			if volume, err := os.Readlink(v.path(vmspec.State)); err == nil {
				disks = append(disks, claimDisk{d, volume, filepath.Base(file)})
			}
		} else if d.Claim && !d.ReadOnly && file != "" {
			disks = append(disks, claimDisk{d, filepath.Dir(file), filepath.Base(file)})
		}
	}
	return disks
}

// runs reports whether qemu has opened its disks, also if this agent has not taken it over yet.
func (v *VM) runs() bool { return v.awaitsTakeover() || v.process.Load() != nil }

// Writes reports whether the VM runs, and can write to a disk in the directory of a volume. qemu must have it open,
// because a guest that has taken over its qemu can change the arguments that the next agent reads.
func (v *VM) Writes(volume string) bool {
	if !v.runs() {
		return false
	}
	qemu := v.qemu()
	return qemu != nil && slices.ContainsFunc(v.claimDisks(qemu), func(d claimDisk) bool {
		if d.volume != volume {
			return false
		}
		file, err := safefile.Stat(d.path())
		return err == nil && qemu.HasOpen(file)
	})
}

// diskWork is the state of the disks of one qemu process.
type diskWork struct {
	// busy is held during a copy or a growth. Both give it up when a suspend begins.
	busy sync.Mutex
	// changed gets a value when there may be work for [VM.tendDisks].
	changed chan struct{}
	// growth maps the ID of a drive to its [growth].
	growth sync.Map
	// copied rises while a copy moves.
	copied atomic.Int64
	// speed limits new copies, in bytes per second. Only tests set it, to act while a copy runs.
	speed atomic.Int64
	// tidy is true while qemu has nothing of a copy. It needs busy.
	tidy bool
}

func (w *diskWork) poke() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// endDiskWork returns when the guest is thawed, and no copy can delay a save, such as that of a killed agent. Set
// [process.saving] first.
func (v *VM) endDiskWork(p *process) {
	p.disks.busy.Lock()
	defer p.disks.busy.Unlock()
	if err := v.dropCopies(p.ctx, p); err != nil && p.ctx.Err() == nil {
		v.log.Warn("ending copies of VM before its save failed", "error", err)
	}
}

var (
	errEnded     = errors.New("the VM has ended")
	errSuspended = errors.New("the VM is being suspended: try again when its pod has ended")
)

// diskPoll is the interval at which work on the disks looks at its state.
const diskPoll = 50 * time.Millisecond

// withDisks calls f when no other work on the disks runs. Its context also ends with the VM, and before a suspend.
func (v *VM) withDisks(ctx context.Context, p *process, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.ctx, func() { cancel(errEnded) })()
	go func() {
		for timeutil.Sleep(ctx, diskPoll) {
			if p.saving.Load() {
				cancel(errSuspended)
			}
		}
	}()
	for !p.disks.busy.TryLock() {
		if !timeutil.Sleep(ctx, diskPoll) {
			return context.Cause(ctx)
		}
	}
	defer p.disks.busy.Unlock()
	if p.saving.Load() {
		return errSuspended
	}
	err := v.dropCopies(ctx, p)
	if err == nil {
		err = f(ctx)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return context.Cause(ctx)
	case monitor.Disconnected(err):
		return errEnded
	}
	return err
}

// request is [VM.controlUntil] for requests that take no time of their own.
func (v *VM) request(ctx context.Context, p *process, f func(q monitor.Monitor, status monitor.Status) error) error {
	return v.controlUntil(ctx, p, p.Monitor, f)
}

// tendDisks grows the disks with their claims until qemu ends. It also removes what a failed copy has left in qemu,
// such as that of a killed agent.
func (v *VM) tendDisks(p *process) {
	const longestPause = 30 * time.Second
	if !p.Control || len(v.claimDisks(p.Process)) == 0 {
		return
	}
	for pause := minRetry; ; {
		var retry <-chan time.Time
		if v.withDisks(p.ctx, p, func(ctx context.Context) error { return v.growDisks(ctx, p) }) == nil {
			pause = minRetry
		} else {
			retry, pause = time.After(pause), min(2*pause, longestPause)
		}
		select {
		case <-p.ctx.Done():
			return
		case <-p.disks.changed:
		case <-retry:
		}
	}
}
