package vm

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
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
	if err != nil || !podEnds || m.Root == nil || m.Root.Suspend == nil {
		return errors.Join(err, v.shutDown(ctx))
	}
	p := v.process.Load()
	if p == nil && v.awaitsTakeover() {
		go v.stopAfterTakeover(ctx)
		return nil
	} else if p = v.process.Load(); p == nil {
		return v.shutDown(ctx)
	}
	if p.saving.Swap(true) {
		return nil
	}
	go func() {
		v.endDiskWork(p)
		err := v.control(p, func(q monitor.Monitor, status monitor.Status) error { return v.suspend(p, q, status, m.Root) })
		if err != nil && p.ctx.Err() == nil {
			v.log.Warn("suspending VM failed", "error", err)
		}
	}()
	return nil
}

// awaitsTakeover reports whether qemu runs by its record, although this agent does not control it yet.
func (v *VM) awaitsTakeover() bool {
	run, err := v.record.Dir.Read(v.record.Name)
	return err == nil && run.Running() && run.ID == v.socketID() && v.process.Load() == nil
}

// stopAfterTakeover suspends a VM whose grace period an earlier agent has begun.
func (v *VM) stopAfterTakeover(ctx context.Context) {
	for v.awaitsTakeover() {
		if !timeutil.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
	if err := v.Stop(ctx, true); err != nil && ctx.Err() == nil {
		v.log.Warn("stopping VM failed", "error", err)
	}
}

// suspend saves the memory and ends qemu. If the save fails, it shuts the guest down.
func (v *VM) suspend(p *process, q monitor.Monitor, status monitor.Status, root *vmspec.Root) error {
	p.saving.Store(true)
	var unflushed error
	if status == monitor.IOError {
		unflushed = errors.New("the VM is paused, because the storage of a disk is full")
	}
	if status == monitor.Running {
		unflushed = v.flushGuest(p, q)
		var err error
		if status, err = q.Status(p.ctx); err != nil {
			return err
		}
	}
	exit, err := safefile.Stat(v.path(vmspec.Exit))
	hasCommand := err == nil
	switch {
	case status == monitor.NotStarted: // the guest has not run, so a saved memory stays valid
	case hasCommand && exit.Size() > 0, status == monitor.ShutDown, status == monitor.Panicked: // the guest ends by itself
		p.saving.Store(false)
		return nil
	default:
		if unflushed != nil {
			v.event(true, reasonFailedFlush, "Cannot sync the guest's file systems. Its latest writes are lost if the VM "+
				"cannot resume: %.200s", unflushed)
		}
		if err := v.save(p, q, root); err != nil {
			return v.giveUpSave(p, q, err)
		}
		v.event(false, reasonSuspended, "Saved the VM's memory in claim %s", root.Claim)
	}
	if hasCommand {
		err = q.Exit(p.ctx, suspendedCode)
	} else {
		err = q.Exit(p.ctx, 0)
	}
	if monitor.Disconnected(err) {
		return nil
	}
	return err
}

// save stops the guest and saves its memory. It repeats an interrupted save.
func (v *VM) save(p *process, q monitor.Monitor, root *vmspec.Root) error {
	if err := v.limitFor(p.Process, guestIsSaved); err != nil {
		v.log.Warn("lifting limits of VM for its save failed", "error", err) // it may succeed within them
	}
	if err := q.Stop(p.ctx); err != nil { // also flushes the disks
		return err
	}
	if v.files().Has(diskfile.SavedFile) {
		return nil
	}
	if err := safefile.Write(v.path(diskfile.UnfinishedFile), nil); err != nil {
		return err
	}
	// The second stop flushes the snapshot. qemu then writes nothing more, so the fingerprint stays valid.
	if err := errors.Join(snapshot(p, monitor.Delete), snapshot(p, monitor.Save), q.Stop(p.ctx)); err != nil {
		return err
	}
	if err := v.settleDisks(p); err != nil {
		return err
	}
	f, err := v.fingerprint(p, q, root.Suspend)
	if err != nil {
		return err
	}
	if err := safefile.WriteJSON(v.path(diskfile.UnfinishedFile), f); err != nil {
		return err
	}
	return safefile.Rename(v.path(diskfile.UnfinishedFile), v.path(diskfile.SavedFile))
}

// giveUpSave lets the guest shut down after a failed save.
func (v *VM) giveUpSave(p *process, q monitor.Monitor, cause error) error {
	if monitor.Disconnected(cause) || p.ctx.Err() != nil {
		return nil // the next start finds diskfile.UnfinishedFile
	}
	p.saving.Store(false)
	v.event(true, reasonFailedSuspend, "Cannot save the VM's memory, so the VM shuts down. The Nomad client needs as "+
		"much free disk space as the VM has memory: %v", cause)
	if err := errors.Join(safefile.Remove(v.path(diskfile.SavedFile)), safefile.Remove(v.path(diskfile.UnfinishedFile))); err != nil {
		return err
	}
	// The guest may need the space. qemu does not use this file again.
	if err := safefile.Truncate(v.path(vmspec.MemoryDisk), 0); err != nil {
		v.log.Warn("deleting saved memory of VM failed", "error", err)
	}
	return errors.Join(v.continueGuest(p, q), v.shutDown(p.ctx))
}

// killSaving kills qemu during a save, when its monitors do not respond.
func (v *VM) killSaving(p *process) error {
	if !v.files().Has(diskfile.SavedFile) {
		v.event(true, reasonFailedSuspend, "The grace period has ended before the VM's memory was saved, so the next pod "+
			"boots from the disk: raise terminationGracePeriodSeconds")
	}
	return syscall.Kill(p.PID, syscall.SIGKILL)
}

// resume loads the saved memory, if there is one and it fits. Otherwise, the guest is ready to boot. In both cases, the
// memory is no longer valid afterwards.
func (v *VM) resume(p *process, q monitor.Monitor, root *vmspec.Root) (resumed bool, err error) {
	if v.files().Has(diskfile.SavedFile) {
		saved, unfit := safefile.ReadSmall(v.path(diskfile.SavedFile))
		if err := errors.Join(safefile.Remove(v.path(diskfile.UnfinishedFile)),
			safefile.Rename(v.path(diskfile.SavedFile), v.path(diskfile.UnfinishedFile))); err != nil {
			return false, err
		}
		if unfit == nil {
			unfit = v.load(p, q, root, saved)
		}
		if unfit == nil || monitor.Disconnected(unfit) {
			return unfit == nil, unfit
		}
		v.event(true, reasonFailedResume, "The VM boots from its disk, because its saved memory does not fit: %v", unfit)
	} else if v.files().Has(diskfile.UnfinishedFile) {
		v.event(true, reasonFailedResume, "The VM boots from its disk, because its last save or resume was interrupted. "+
			"If the save took too long, raise terminationGracePeriodSeconds")
	} else {
		return false, nil
	}
	// qemu may have a part of the memory.
	return false, errors.Join(os.RemoveAll(resumedMark(v.archive)), q.Reset(p.ctx))
}

// load loads the memory, and leaves marks with which [syncGuest] brings the guest up to date.
func (v *VM) load(p *process, q monitor.Monitor, root *vmspec.Root, saved []byte) error {
	if root.Suspend == nil {
		return errors.New("the pod no longer asks for suspend")
	}
	then, now, err := v.fingerprints(p, q, root.Suspend, saved)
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
func (v *VM) forgetMemory(p *process, q monitor.Monitor) {
	err := safefile.Remove(v.path(diskfile.UnfinishedFile))
	if p.Uses(vmspec.MemoryDisk) {
		err = errors.Join(err, snapshot(p, monitor.Delete), v.emptyMemoryDisk(p, q))
	}
	if err != nil && !monitor.Disconnected(err) {
		v.log.Warn("deleting saved memory of VM failed", "error", err)
	}
}

// emptyMemoryDisk frees the space of a memory that was loaded. qcow2 keeps it after the end of the disk, even without
// the snapshot. So the disk grows over it, and shrinks again.
func (v *VM) emptyMemoryDisk(p *process, q monitor.Monitor) error {
	const gap = diskfile.ClusterSize / 8 * diskfile.ClusterSize // the memory begins with the next L2 table
	disk := v.path(vmspec.MemoryDisk)
	info, statErr := safefile.Stat(disk)
	size, err := diskfile.Qcow2Size(disk)
	if err := errors.Join(statErr, err); err != nil {
		return err
	}
	resize := func(size uint64) error {
		return q.ResizeNode(p.ctx, vmspec.MemoryNode, int64(size))
	}
	return errors.Join(resize((size+gap+uint64(info.Size()))/mebibyte*mebibyte), resize(mebibyte))
}

func snapshot(p *process, action monitor.SnapshotAction) error {
	return p.Monitor.Patient().Snapshot(p.ctx, action, vmspec.MemoryNode, snapshotTag)
}
