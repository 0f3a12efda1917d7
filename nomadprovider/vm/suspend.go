package vm

import (
	"context"
	"errors"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A suspended VM is its disks, as they were when the guest stopped, and a snapshot of vmspec.MemoryDisk. The guest's
// disks have no snapshot, so nothing can roll them back, and they can be raw.
//
// The memory is valid while diskfile.SavedFile exists. That file is written after the snapshot, and is renamed before any guest
// runs with the volume. After a crash at any other moment, the VM boots from its disk, as after a power cut.

const (
	// snapshotTag is the name of the snapshot.
	snapshotTag = "suspended"
	// suspendedCode is the exit code of a suspended VM whose command has not ended, as after SIGTERM.
	suspendedCode = 143
)

// Stop begins to end the VM. If the pod ends, too, and has asked for it, the VM is suspended. Otherwise, Stop presses
// the power button.
func (v *VM) Stop(ctx context.Context, podEnds bool) error {
	m, err := v.machine()
	if err != nil || !podEnds || !suspends(m) {
		return errors.Join(err, v.shutDown(ctx))
	}
	p := v.process.Load()
	if p == nil && v.awaitsTakeover() {
		go v.stopAfterTakeover(ctx)
		return nil
	} else if p = v.process.Load(); p == nil {
		return v.shutDown(ctx)
	}
	wait := v.beginSuspend(p, m.Root)
	go func() {
		if err := wait(); err != nil && p.Context().Err() == nil {
			v.log.Warn("suspending VM failed", "error", err)
		}
	}()
	return nil
}

// beginSuspend saves the memory and ends qemu, unless that has begun. If the save fails, wait shuts the guest down.
func (v *VM) beginSuspend(p *process, root *vmspec.Root) (wait func() error) {
	result := p.Begin(p.Context(), machine.Suspend, func(ctx context.Context) error {
		if err := v.dropCopies(ctx, p); err != nil && ctx.Err() == nil { // they would delay the save
			v.log.Warn("ending copies of VM before its save failed", "error", err)
		}
		return v.suspend(p, root)
	})
	return func() error {
		switch err := <-result; {
		case errors.Is(err, errNotSaved):
			return v.shutDown(p.Context())
		case errors.Is(err, machine.ErrSuspended):
			return nil
		default:
			return err
		}
	}
}

// errNotSaved means that the guest runs again after a failed save, and must be shut down. The pod has an event.
var errNotSaved = errors.New("the memory is not saved")

// suspend saves the memory and ends qemu, unless the guest ends by itself. It needs the rank [machine.Suspend].
func (v *VM) suspend(p *process, root *vmspec.Root) error {
	var unflushed error
	phase, err := p.AwaitPhase()
	switch phase {
	case machine.DiskFull:
		unflushed = errors.New("the VM is paused, because the storage of a disk is full")
	case machine.Running:
		unflushed = v.flushGuest(p)
		phase, err = p.AwaitPhase()
	}
	if err != nil {
		return err
	}
	exit, err := safefile.Stat(v.path(vmspec.Exit))
	hasCommand := err == nil
	switch {
	case phase == machine.Waiting: // the guest has not run, so a saved memory stays valid
	case hasCommand && exit.Size() > 0, phase == machine.Ended: // the guest ends by itself
		return nil
	default:
		if unflushed != nil {
			v.events.Warn(reasonFailedFlush, "Cannot sync the guest's file systems. Its latest writes are lost if the VM "+
				"cannot resume: %.200s", unflushed)
		}
		if err := v.save(p, root); err != nil {
			return v.giveUpSave(p, err)
		}
		v.events.Note(reasonSuspended, "Saved the VM's memory in claim %s", root.Claim)
	}
	code := 0
	if hasCommand {
		code = suspendedCode
	}
	if err := p.Monitor.Patient().Exit(p.Context(), code); err != nil && !monitor.Disconnected(err) {
		return err
	}
	<-p.Context().Done() // no other operation may follow
	return nil
}

// save stops the guest and saves its memory. It repeats an interrupted save.
func (v *VM) save(p *process, root *vmspec.Root) error {
	if err := p.StopForSave(); err != nil { // also flushes the disks
		return err
	}
	if v.files().Has(diskfile.SavedFile) {
		return nil
	}
	if err := safefile.Write(v.path(diskfile.UnfinishedFile), nil); err != nil {
		return err
	}
	// The second stop flushes the snapshot. qemu then writes nothing more, so the fingerprint stays valid.
	if err := errors.Join(snapshot(p, monitor.Delete), snapshot(p, monitor.Save), p.Monitor.Patient().Stop(p.Context())); err != nil {
		return err
	}
	if err := v.settleDisks(p); err != nil {
		return err
	}
	f, err := v.fingerprint(p, root.Suspend)
	if err != nil {
		return err
	}
	if err := safefile.WriteJSON(v.path(diskfile.UnfinishedFile), f); err != nil {
		return err
	}
	return safefile.Rename(v.path(diskfile.UnfinishedFile), v.path(diskfile.SavedFile))
}

// giveUpSave lets the guest shut down after a failed save.
func (v *VM) giveUpSave(p *process, cause error) error {
	if monitor.Disconnected(cause) || p.Context().Err() != nil {
		return nil // the next start finds diskfile.UnfinishedFile
	}
	v.events.Warn(reasonFailedSuspend, "Cannot save the VM's memory, so the VM shuts down. The Nomad client needs as "+
		"much free disk space as the VM has memory: %v", cause)
	if err := errors.Join(safefile.Remove(v.path(diskfile.SavedFile)), safefile.Remove(v.path(diskfile.UnfinishedFile))); err != nil {
		return err
	}
	// The guest may need the space. qemu does not use this file again.
	if err := safefile.Truncate(v.path(vmspec.MemoryDisk), 0); err != nil {
		v.log.Warn("deleting saved memory of VM failed", "error", err)
	}
	if err := p.Continue(); err != nil {
		v.log.Warn("continuing VM after its failed save failed", "error", err)
	}
	return errNotSaved
}

// killSaving kills qemu during a save, when its monitors do not respond.
func (v *VM) killSaving(p *process) error {
	if !v.files().Has(diskfile.SavedFile) {
		v.events.Warn(reasonFailedSuspend, "The grace period has ended before the VM's memory was saved, so the next pod "+
			"boots from the disk: raise terminationGracePeriodSeconds")
	}
	return p.Kill()
}

// resume loads the saved memory, if there is one and it fits. Otherwise, the guest is ready to boot. In both cases, the
// memory is no longer valid afterwards.
func (v *VM) resume(p *process, root *vmspec.Root) (resumed bool, err error) {
	if v.files().Has(diskfile.SavedFile) {
		saved, unfit := safefile.ReadSmall(v.path(diskfile.SavedFile))
		if err := errors.Join(safefile.Remove(v.path(diskfile.UnfinishedFile)),
			safefile.Rename(v.path(diskfile.SavedFile), v.path(diskfile.UnfinishedFile))); err != nil {
			return false, err
		}
		if unfit == nil {
			unfit = v.load(p, root, saved)
		}
		if unfit == nil || monitor.Disconnected(unfit) {
			return unfit == nil, unfit
		}
		v.events.Warn(reasonFailedResume, "The VM boots from its disk, because its saved memory does not fit: %v", unfit)
	} else if v.files().Has(diskfile.UnfinishedFile) {
		v.events.Warn(reasonFailedResume, "The VM boots from its disk, because its last save or resume was interrupted. "+
			"If the save took too long, raise terminationGracePeriodSeconds")
	} else {
		return false, nil
	}
	// qemu may have a part of the memory.
	return false, errors.Join(os.RemoveAll(resumedMark(v.archive)), p.Monitor.Patient().Reset(p.Context()))
}

// load loads the memory, and leaves marks with which [syncGuest] brings the guest up to date.
func (v *VM) load(p *process, root *vmspec.Root, saved []byte) error {
	if root.Suspend == nil {
		return errors.New("the pod no longer asks for suspend")
	}
	then, now, err := v.fingerprints(p, root.Suspend, saved)
	if err != nil {
		return err
	}
	if err := then.compare(now); err != nil {
		return err
	}
	if err := snapshot(p, monitor.Load); err != nil {
		return err
	}
	return errors.Join(os.WriteFile(resumedMark(v.archive), []byte(root.Suspend.DHCP), 0o600),
		os.WriteFile(outdatedMark(v.archive), nil, 0o600))
}

// forgetMemory deletes the snapshot while the guest runs, because it takes space and contains Secrets.
func (v *VM) forgetMemory(p *process) {
	err := safefile.Remove(v.path(diskfile.UnfinishedFile))
	if p.Uses(vmspec.MemoryDisk) {
		err = errors.Join(err, snapshot(p, monitor.Delete), v.emptyMemoryDisk(p))
	}
	if err != nil && !monitor.Disconnected(err) {
		v.log.Warn("deleting saved memory of VM failed", "error", err)
	}
}

// emptyMemoryDisk frees the space of a memory that was loaded. qcow2 keeps it after the end of the disk, even without
// the snapshot. So the disk grows over it, and shrinks again.
func (v *VM) emptyMemoryDisk(p *process) error {
	const gap = diskfile.ClusterSize / 8 * diskfile.ClusterSize // the memory begins with the next L2 table
	disk := v.path(vmspec.MemoryDisk)
	info, statErr := safefile.Stat(disk)
	size, err := diskfile.Qcow2Size(disk)
	if err := errors.Join(statErr, err); err != nil {
		return err
	}
	resize := func(size uint64) error {
		return p.Monitor.Patient().ResizeNode(p.Context(), vmspec.MemoryNode, int64(size))
	}
	return errors.Join(resize((size+gap+uint64(info.Size()))/mebibyte*mebibyte), resize(mebibyte))
}

func snapshot(p *process, action monitor.SnapshotAction) error {
	return p.Monitor.Patient().Snapshot(p.Context(), action, vmspec.MemoryNode, snapshotTag)
}
