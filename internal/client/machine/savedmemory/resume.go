package savedmemory

import (
	"errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Resume loads the saved memory, if there is one and it fits. Otherwise, the guest is ready to boot. In both cases, the
// memory is no longer valid afterwards.
func (m *Memory) Resume(root *vmspec.Root) (resumed bool, err error) {
	if m.dir.Has(diskfile.SavedFile) {
		saved, unfit := safefile.ReadSmall(m.dir.Path(diskfile.SavedFile))
		if err := errors.Join(safefile.Remove(m.dir.Path(diskfile.UnfinishedFile)),
			safefile.Rename(m.dir.Path(diskfile.SavedFile), m.dir.Path(diskfile.UnfinishedFile))); err != nil {
			return false, err
		}
		if unfit == nil {
			unfit = m.load(root, saved)
		}
		if unfit == nil || monitor.Disconnected(unfit) {
			return unfit == nil, unfit
		}
		m.events.Warn(reasonFailedResume, "The VM boots from its disk, because its saved memory does not fit: %v", unfit)
	} else if m.dir.Has(diskfile.UnfinishedFile) {
		m.events.Warn(reasonFailedResume, "The VM boots from its disk, because its last save or resume was interrupted. "+
			"If the save took too long, raise terminationGracePeriodSeconds")
	} else {
		return false, nil
	}
	// qemu may have a part of the memory.
	return false, errors.Join(m.guest.UnmarkResumed(), m.qemu.Reset(m.machine.Context()))
}

// load loads the memory, if it fits.
func (m *Memory) load(root *vmspec.Root, saved []byte) error {
	if root.Suspend == nil {
		return errors.New("the pod no longer asks for suspend")
	}
	then, now, err := m.fingerprints(root.Suspend, saved)
	if err != nil {
		return err
	}
	if err := then.compare(now); err != nil {
		return err
	}
	if err := m.snapshot(monitor.Load); err != nil {
		return err
	}
	return m.guest.MarkResumed(root.Suspend)
}

// Forget deletes the snapshot while the guest runs, because it takes space and contains Secrets.
func (m *Memory) Forget() {
	err := safefile.Remove(m.dir.Path(diskfile.UnfinishedFile))
	if m.machine.Uses(vmspec.MemoryDisk) {
		err = errors.Join(err, m.snapshot(monitor.Delete), m.emptyMemoryDisk())
	}
	if err != nil && !monitor.Disconnected(err) {
		m.machine.Log.Warn("deleting saved memory of VM failed", "error", err)
	}
}

// emptyMemoryDisk frees the space of a memory that was loaded. qcow2 keeps it after the end of the disk, even without
// the snapshot. So the disk grows over it, and shrinks again.
func (m *Memory) emptyMemoryDisk() error {
	const gap = diskfile.ClusterSize / 8 * diskfile.ClusterSize // the memory begins with the next L2 table
	disk := m.dir.Path(vmspec.MemoryDisk)
	info, statErr := safefile.Stat(disk)
	size, err := diskfile.Qcow2Size(disk)
	if err := errors.Join(statErr, err); err != nil {
		return err
	}
	resize := func(size uint64) error {
		return m.qemu.ResizeNode(m.machine.Context(), vmspec.MemoryNode, int64(size))
	}
	return errors.Join(resize((size+gap+uint64(info.Size()))/mebibyte*mebibyte), resize(mebibyte))
}
