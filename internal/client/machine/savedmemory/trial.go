package savedmemory

import (
	"errors"
	"fmt"
	"os"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// ballast is the space that a trial keeps for qemu. To free what a failed save has taken, qemu must write first.
const ballast = 8 * mebibyte

// CheckRoom returns an error unless the volume has room for the memory that the guest has used. reserve returns what
// must stay free on a device.
func (m *Memory) CheckRoom(reserve func(device uint64) int64) error {
	var stat unix.Stat_t
	var space unix.Statfs_t
	if err := safefile.With(m.dir.Path(vmspec.MemoryDisk), os.O_RDONLY, func(f *os.File) error {
		return errors.Join(unix.Fstat(int(f.Fd()), &stat), unix.Fstatfs(int(f.Fd()), &space))
	}); err != nil {
		return err
	}
	need := m.machine.Machine.MemoryMB * mebibyte
	if qemu, err := procfs.NewProc(m.machine.PID); err != nil {
		return err
	} else if status, err := qemu.NewStatus(); err == nil { // a page that the guest has not touched takes no space
		need = min(need, int64(status.VmRSS+status.VmSwap+status.HugetlbPages))
	}
	keep := reserve(stat.Dev) + ballast
	if room := int64(space.Bavail)*int64(space.Bsize) - keep; room < need {
		return fmt.Errorf("the memory needs up to %s, and the storage of the root volume has room for %s beside a reserve "+
			"of %s: free some space", volumeapi.FormatBytes(need), volumeapi.FormatBytes(max(room, 0)), volumeapi.FormatBytes(keep))
	}
	return nil
}

// Try saves the memory, and leaves the guest standing. [Memory.Suspend] or [Memory.Undo] must follow, also after an
// error. It needs the rank [machine.Suspend].
func (m *Memory) Try(root *vmspec.Root, flush func() error) error {
	phase, unflushed, err := m.flush(flush)
	if err != nil {
		return err
	} else if !phase.Alive() || m.commandHasEnded() {
		return errors.New("the guest does not run")
	}
	m.warnUnflushed(unflushed)
	return m.save(root, make([]byte, ballast))
}

// Undo lets the guest go on after [Memory.Try], and frees the space of the memory.
func (m *Memory) Undo(root *vmspec.Root) error {
	phase, err := m.awaitPhase()
	if err != nil || phase == machine.Waiting { // the guest has not run, so a saved memory stays valid
		return err
	} else if m.dir.Has(diskfile.SavedFile) { // unlike a removal, this outlasts a power cut
		if err := safefile.Rename(m.dir.Path(diskfile.SavedFile), m.dir.Path(diskfile.UnfinishedFile)); err != nil {
			return err
		}
	}
	m.Forget() // the guest may need the space
	if phase != machine.Saving && phase != machine.Paused {
		return m.machine.Limits.Enter(m.machine.Process, phase)
	} else if err := m.machine.Continue(); err != nil {
		return err
	}
	if err := m.guest.MarkResumed(root.Suspend); err != nil {
		m.machine.Log.Warn("marking the clock of a VM as outdated failed", "error", err)
	}
	return nil
}
