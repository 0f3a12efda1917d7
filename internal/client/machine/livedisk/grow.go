package livedisk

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
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The reasons of the events, as on a kubelet.
const reasonResized, reasonFailedResize = "FileSystemResizeSuccessful", "VolumeResizeFailed"

// NotYet is the result of [Disks.Lacks] while nothing has failed.
const NotYet = "the guest has not got the new size yet"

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

func (w *Disks) growthOf(d Disk) growth {
	found, _ := w.growth.Load(d.ID)
	g, _ := found.(growth)
	return g
}

// growDisks needs [Disks.operate].
func (w *Disks) growDisks(ctx context.Context) (all error) {
	for _, d := range w.all() {
		g, want := w.growthOf(d), min(w.wantedSize(d), volumesize.Largest)
		if g.size > 0 && g.size >= want && g.failures == 0 {
			continue
		}
		err := w.growDisk(ctx, d, want, &g)
		switch all = errors.Join(all, err); {
		case ctx.Err() != nil || monitor.Disconnected(err):
			return errors.Join(all, ctx.Err())
		case err != nil:
			g.problem = fmt.Sprintf("%.300s", err)
			if g.failures++; g.failures == quietFailures+1 {
				w.machine.Events.Warn(reasonFailedResize, "Cannot grow %s: %s", d, g.problem)
			}
		case g.resized:
			w.machine.Events.Note(reasonResized, "The VM has %d MiB in %s", g.size/mebibyte, d)
			fallthrough
		default:
			g = growth{size: g.size}
		}
		w.growth.Store(d.ID, g)
	}
	if all != nil {
		return all
	}
	return unmarkGrowing(w.machine.Dir)
}

// String names a disk for the pod's author.
func (d Disk) String() string {
	if d.Claim {
		return "volume " + strings.TrimPrefix(d.ID, "vol-")
	}
	return "the root disk"
}

// growDisk grows a disk, and the file system of a mounted claim. The root disk has partitions of the guest's choice.
func (w *Disks) growDisk(ctx context.Context, d Disk, want int64, g *growth) error {
	size, err := w.machine.Monitor.SizeOf(ctx, d.ID)
	if err == nil && size < want {
		if size, err = w.prepareGrowth(ctx, d, want); err == nil {
			g.resized = true
			err = w.machine.Monitor.Resize(ctx, d.ID, size)
		}
	}
	if err == nil && d.Claim && w.machine.Dir.Has(diskfile.GrowingFile) {
		if err = w.guest.CheckPorts(ctx); err == nil {
			err = w.guest.GrowFileSystem(ctx, serialOf(w.machine.Args, d.ID), size)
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
func (w *Disks) prepareGrowth(ctx context.Context, d Disk, want int64) (int64, error) {
	switch phase, err := w.machine.Phase(ctx); {
	case err != nil:
		return 0, err
	case !phase.Alive() && phase != machine.Ended: // a saved memory fits only the disks as they are
		return 0, errors.New("the guest does not run")
	case !d.Claim:
		return want, nil
	}
	info, err := safefile.Stat(d.Path())
	if err := errors.Join(err, markGrowing(w.machine.Dir)); err != nil {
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

// Lacks returns why the guest cannot use a capacity, in bytes, of the volume in a directory yet, or "".
func (w *Disks) Lacks(volume string, capacity int64) string {
	for _, d := range w.all() {
		g := w.growthOf(d)
		if !w.machine.Control && w.machine.Dir.Has(diskfile.GrowingFile) {
			g.problem = machine.ErrNoControl.Error()
		} else if !w.machine.Control {
			g.size = w.wantedSize(d)
		}
		switch {
		case d.volume != volume || g.size/mebibyte >= min(capacity, volumesize.Largest)/mebibyte:
		case g.problem != "":
			return g.problem
		default:
			return NotYet
		}
	}
	return ""
}

func markGrowing(dir diskfile.Dir) error {
	if err := os.Mkdir(dir.Path(vmspec.State), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return safefile.Write(dir.Path(diskfile.GrowingFile), nil)
}

func unmarkGrowing(dir diskfile.Dir) error {
	if !dir.Has(diskfile.GrowingFile) {
		return nil
	}
	return safefile.Remove(dir.Path(diskfile.GrowingFile))
}

// ForgetGrowth is for a qemu that waits. A guest that boots grows its file systems when it mounts them.
func ForgetGrowth(dir diskfile.Dir) error {
	if dir.Has(diskfile.SavedFile) {
		return nil
	}
	return unmarkGrowing(dir)
}

// ReportNoGrowth is for a file that grows under a qemu without [vmspec.Control].
func ReportNoGrowth(dir diskfile.Dir, events machine.Events, file string) error {
	volume := filepath.Base(filepath.Dir(file))
	events.Warn(reasonFailedResize, "Cannot grow the disk in PersistentVolume %s: %v", volume, machine.ErrNoControl)
	return markGrowing(dir)
}

// GrowRoot grows the root disk of a guest that waits. The guest starts in any case.
func (w *Disks) GrowRoot(sizeMB int64) {
	sizeMB = min(sizeMB, volumesize.Largest/mebibyte) // an earlier nomad-kubelet asks for any size
	size, err := diskfile.Qcow2Size(w.machine.Dir.Path(vmspec.RootDisk))
	if err == nil && int64(size) < sizeMB*mebibyte {
		err = w.machine.Monitor.Patient().Resize(w.machine.Context(), vmspec.RootDrive, sizeMB*mebibyte)
	}
	if err != nil {
		w.machine.Events.Warn(reasonFailedResize, "Cannot grow the root disk to %d MiB: %v", sizeMB, err)
	}
}
