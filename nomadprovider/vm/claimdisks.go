package vm

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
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
	// changed gets a value when there may be work for [VM.tendDisks].
	changed chan struct{}
	// growth maps the ID of a drive to its [growth].
	growth sync.Map
	// copied rises while a copy moves.
	copied atomic.Int64
	// speed limits new copies, in bytes per second. Only tests set it, to act while a copy runs.
	speed atomic.Int64
	// tidy is true while qemu has nothing of a copy. Only an operation uses it.
	tidy bool
}

func (w *diskWork) poke() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// withDisks begins an operation on the disks.
func (v *VM) withDisks(ctx context.Context, p *process, f func(context.Context) error) <-chan error {
	return p.Begin(ctx, machine.Routine, func(ctx context.Context) error {
		if err := v.dropCopies(ctx, p); err != nil {
			return err
		}
		return f(ctx)
	})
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
		if <-v.withDisks(p.Context(), p, func(ctx context.Context) error { return v.growDisks(ctx, p) }) == nil {
			pause = minRetry
		} else {
			retry, pause = time.After(pause), min(2*pause, longestPause)
		}
		select {
		case <-p.Context().Done():
			return
		case <-p.disks.changed:
		case <-retry:
		}
	}
}
