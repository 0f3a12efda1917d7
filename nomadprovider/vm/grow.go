package vm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const reasonResized = "FileSystemResizeSuccessful" // as on a kubelet

// quietFailures is how often a growth can fail without an event. A guest that boots or resumes answers late.
const quietFailures = 2

// growth is how far a disk has come.
type growth struct {
	// size is what the guest has, in bytes.
	size int64
	// resized is true if the disk is larger than that, by the work of this agent.
	resized bool
	// problem is that of the last failures.
	problem  string
	failures int
}

func (w *diskWork) growthOf(d claimDisk) growth {
	found, _ := w.growth.Load(d.ID)
	g, _ := found.(growth)
	return g
}

// wantedSize returns the capacity of a disk's claim in bytes, or 0 if the disk keeps its size.
func (v *VM) wantedSize(d claimDisk) int64 {
	if d.Claim {
		size, _ := v.claimSizes.Load(d.path())
		bytes, _ := size.(int64)
		return bytes
	}
	if m, err := v.machine(); err == nil && m.Root != nil {
		return m.Root.SizeMB * mebibyte
	}
	return 0
}

// growDisks needs [VM.withDisks].
func (v *VM) growDisks(ctx context.Context, p *process) (all error) {
	for _, d := range v.claimDisks(p.Process) {
		g, want := p.disks.growthOf(d), v.wantedSize(d)
		if g.size > 0 && g.size >= want && g.failures == 0 {
			continue
		}
		err := v.growDisk(ctx, p, d, want, &g)
		switch all = errors.Join(all, err); {
		case ctx.Err() != nil || monitor.Disconnected(err):
			return errors.Join(all, ctx.Err())
		case err != nil:
			g.problem = fmt.Sprintf("%.300s", err)
			if g.failures++; g.failures == quietFailures+1 {
				v.events.Warn(reasonFailedResize, "Cannot grow %s: %s", d, g.problem)
			}
		case g.resized:
			v.events.Note(reasonResized, "The VM has %d MiB in %s", g.size/mebibyte, d)
			fallthrough
		default:
			g = growth{size: g.size}
		}
		p.disks.growth.Store(d.ID, g)
	}
	if all != nil {
		return all
	}
	return v.unmarkGrowing()
}

// String names a disk for the pod's author.
func (d claimDisk) String() string {
	if d.Claim {
		return "volume " + strings.TrimPrefix(d.ID, "vol-")
	}
	return "the root disk"
}

// growDisk grows a disk, and the file system of a mounted claim. The root disk has partitions of the guest's choice.
func (v *VM) growDisk(ctx context.Context, p *process, d claimDisk, want int64, g *growth) error {
	size, err := p.Monitor.SizeOf(ctx, d.ID)
	if err == nil && size < want {
		if size, err = v.prepareGrowth(ctx, p, d, want); err == nil {
			g.resized = true
			err = p.Monitor.Resize(ctx, d.ID, size)
		}
	}
	if err == nil && d.Claim && v.files().Has(diskfile.GrowingFile) {
		if err = v.checkPorts(ctx, p); err == nil {
			err = v.growFileSystem(ctx, serialOf(p.Args, d.ID), size)
		}
		if err != nil {
			return fmt.Errorf("its disk has %d MiB, but the guest has not grown the file system: %w", size/mebibyte, err)
		}
	}
	if err == nil {
		g.size = size
	}
	return err
}

// prepareGrowth returns the size to which qemu may grow a disk now.
func (v *VM) prepareGrowth(ctx context.Context, p *process, d claimDisk, want int64) (int64, error) {
	switch phase, err := p.Phase(ctx); {
	case err != nil:
		return 0, err
	case !phase.Alive() && phase != machine.Ended: // a saved memory fits only the disks as they are
		return 0, errors.New("the guest does not run")
	case !d.Claim:
		return want, nil
	}
	info, err := safefile.Stat(d.path())
	if err := errors.Join(err, v.markGrowing()); err != nil {
		return 0, err
	}
	// qemu would cut a larger file.
	return max(want, int64(diskfile.DivideUp(uint64(info.Size()), mebibyte))*mebibyte), nil
}

// serialOf returns the serial number of the device with a drive.
func serialOf(args []string, drive string) string {
	for _, arg := range args {
		if serial, ok := strings.CutPrefix(arg, "virtio-blk-pci,drive="+drive+",serial="); ok {
			return serial
		}
	}
	return ""
}

func (v *VM) markGrowing() error {
	if err := os.Mkdir(v.path(vmspec.State), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return safefile.Write(v.path(diskfile.GrowingFile), nil)
}

func (v *VM) unmarkGrowing() error {
	if !v.files().Has(diskfile.GrowingFile) {
		return nil
	}
	return safefile.Remove(v.path(diskfile.GrowingFile))
}

// forgetGrowth is for a qemu that waits. A guest that boots grows its file systems when it mounts them.
func (v *VM) forgetGrowth() error {
	if v.files().Has(diskfile.SavedFile) {
		return nil
	}
	return v.unmarkGrowing()
}

// growsLater reports whether [VM.tendDisks] must grow the file of a mounted claim: qemu has it, or a saved memory does
// not fit another size.
func (v *VM) growsLater() bool {
	if v.files().Has(diskfile.SavedFile) {
		return true
	}
	qemu := v.qemu()
	return qemu != nil && qemu.Control && v.runs()
}

// reportNoGrowth is for a file that grows under a qemu without [vmspec.Control].
func (v *VM) reportNoGrowth(file string) error {
	volume := filepath.Base(filepath.Dir(file))
	v.events.Warn(reasonFailedResize, "Cannot grow the disk in PersistentVolume %s: %v", volume, machine.ErrNoControl)
	return v.markGrowing()
}

// Lacks returns why the guest cannot use a capacity, in bytes, of the volume in a directory yet, or "".
func (v *VM) Lacks(volume string, capacity int64) string {
	const unknown = "the guest has not got the new size yet"
	p := v.process.Load()
	if p == nil {
		return unknown
	}
	for _, d := range v.claimDisks(p.Process) {
		g := p.disks.growthOf(d)
		if !p.Control && v.files().Has(diskfile.GrowingFile) {
			g.problem = machine.ErrNoControl.Error()
		} else if !p.Control {
			g.size = v.wantedSize(d)
		}
		switch {
		case d.volume != volume || g.size/mebibyte >= capacity/mebibyte:
		case g.problem != "":
			return g.problem
		default:
			return unknown
		}
	}
	return ""
}
