package savedmemory

import (
	"errors"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// ErrNotSaved means that the guest runs again after a failed save, and must be shut down. The pod has an event.
var ErrNotSaved = errors.New("the memory is not saved")

var errBroken = errors.New("the guest cannot go on")

// Suspend saves the memory and ends qemu, unless the guest ends by itself. It needs the rank [machine.Suspend].
func (m *Memory) Suspend(root *vmspec.Root) error {
	phase, unflushed, err := m.flush(m.guest.Flush)
	if err != nil {
		return err
	}
	switch {
	case phase == machine.Waiting: // the guest has not run, so a saved memory stays valid
	case m.commandHasEnded(), phase == machine.Ended: // the guest ends by itself
		return nil
	default:
		m.warnUnflushed(unflushed)
		if err := m.save(root, nil); errors.Is(err, errBroken) {
			return m.machine.EndBroken()
		} else if err != nil {
			return m.giveUpSave(err)
		}
		m.events.Note(reasonSuspended, "Saved the VM's memory in claim %s", root.Claim)
	}
	code := 0
	if _, err := safefile.Stat(m.dir.Path(vmspec.Exit)); err == nil { // the container has a command
		code = suspendedCode
	}
	if err := m.qemu.Exit(m.machine.Context(), code); err != nil && !monitor.Disconnected(err) {
		return err
	}
	<-m.machine.Context().Done() // no other operation may follow
	return nil
}

// flush makes a running guest write its cache. It returns the phase after that, and why the guest has not.
func (m *Memory) flush(inGuest func() error) (phase machine.Phase, unflushed, err error) {
	switch phase, err = m.awaitPhase(); phase {
	case machine.DiskFull:
		unflushed = errors.New("the VM is paused, because the storage of a disk is full")
	case machine.Running:
		unflushed = inGuest()
		phase, err = m.awaitPhase()
	}
	return phase, unflushed, err
}

func (m *Memory) warnUnflushed(cause error) {
	if cause != nil {
		m.events.Warn(reasonFailedFlush, "Cannot sync the guest's file systems. Its latest writes are lost if the VM "+
			"cannot resume: %.200s", cause)
	}
}

func (m *Memory) commandHasEnded() bool {
	exit, err := safefile.Stat(m.dir.Path(vmspec.Exit))
	return err == nil && exit.Size() > 0
}

// awaitPhase asks until qemu answers or ends, because nobody repeats a suspend. After a stall, the queue of qemu's
// socket can be full.
func (m *Memory) awaitPhase() (machine.Phase, error) {
	for {
		if phase, err := m.machine.AwaitPhase(); err == nil || !timeutil.Sleep(m.machine.Context(), time.Second) {
			return phase, err
		}
	}
}

// save stops the guest and saves its memory. It repeats an interrupted save. spare is written first, so that its space
// is free again after a failure.
func (m *Memory) save(root *vmspec.Root, spare []byte) error {
	if err := m.machine.StopForSave(); err != nil { // also flushes the disks
		return err
	}
	if m.dir.Has(diskfile.SavedFile) {
		return nil
	}
	if phase, err := m.machine.AwaitPhase(); err != nil {
		return err
	} else if phase == machine.Broken { // a stop leaves that as it is
		return errBroken
	}
	if err := safefile.Write(m.dir.Path(diskfile.UnfinishedFile), spare); err != nil {
		return err
	}
	// The second stop flushes the snapshot. qemu then writes nothing more, so the fingerprint stays valid.
	err := errors.Join(m.snapshot(monitor.Delete), m.snapshot(monitor.Save), m.qemu.Stop(m.machine.Context()))
	if err != nil {
		return err
	}
	if err := m.settleDisks(); err != nil {
		return err
	}
	f, err := m.fingerprint(root.Suspend)
	if err != nil {
		return err
	}
	if err := safefile.WriteJSON(m.dir.Path(diskfile.UnfinishedFile), f); err != nil {
		return err
	}
	return safefile.Rename(m.dir.Path(diskfile.UnfinishedFile), m.dir.Path(diskfile.SavedFile))
}

// giveUpSave lets the guest shut down after a failed save.
func (m *Memory) giveUpSave(cause error) error {
	if monitor.Disconnected(cause) || m.machine.Context().Err() != nil {
		return nil // the next start finds diskfile.UnfinishedFile
	}
	m.events.Warn(reasonFailedSuspend, "Cannot save the VM's memory, so the VM shuts down. The Nomad client needs as "+
		"much free disk space as the VM has memory: %v", cause)
	if err := errors.Join(safefile.Remove(m.dir.Path(diskfile.SavedFile)),
		safefile.Remove(m.dir.Path(diskfile.UnfinishedFile))); err != nil {
		return err
	}
	// The guest may need the space. qemu does not use this file again.
	if err := safefile.Truncate(m.dir.Path(vmspec.MemoryDisk), 0); err != nil {
		m.machine.Log.Warn("deleting saved memory of VM failed", "error", err)
	}
	if err := m.machine.Continue(); err != nil {
		m.machine.Log.Warn("continuing VM after its failed save failed", "error", err)
	}
	return ErrNotSaved
}

// Abort kills qemu during a save, when its monitors do not respond.
func (m *Memory) Abort() error {
	found := make(chan bool, 1)
	go func() { found <- m.dir.Has(diskfile.SavedFile) }()
	var saved bool
	select {
	case saved = <-found:
	case <-time.After(time.Second): // the volume's storage hangs
	}
	if !saved {
		m.events.Warn(reasonFailedSuspend, "The grace period has ended before the VM's memory was saved, so the next pod "+
			"boots from the disk: raise terminationGracePeriodSeconds")
	}
	return m.machine.Kill()
}
