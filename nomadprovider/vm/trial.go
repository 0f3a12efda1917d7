package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// trialFile has the ID of a qemu process whose memory is saved on trial. The next agent lets its guest go on.
const trialFile = "local/.k8s/trial"

// A Trial is a suspend that begins while the pod lives. So it has no grace period, and a failure loses nothing.
type Trial struct {
	// Reserve returns the bytes that must stay free on a device.
	Reserve func(device uint64) int64
	// Pause precedes the save. resume follows when the guest goes on, or the pod ends.
	Pause func(context.Context) (resume func())
	// Saved is called when only the end of the pod is left.
	Saved func(moment time.Time) error
}

// Trials runs those of a VM, one at a time.
type Trials struct {
	vm *VM
	// hold is nil except in [Trials.Suspend].
	hold atomic.Pointer[hold]
}

// A hold keeps the guest of a trial standing.
type hold struct {
	release context.CancelCauseFunc
	// keeps is true if the pod ends with a suspend.
	keeps atomic.Bool
	over  chan struct{}
}

var errStopped = errors.New("the VM is being shut down")

// Suspend saves the memory. It returns nil when the pod has ended with it. If ctx ends first, or the save fails, the
// guest goes on.
func (all *Trials) Suspend(ctx context.Context, t Trial) error {
	v := all.vm
	m, err := v.machine()
	p := v.takenOver(ctx)
	switch {
	case err != nil:
		return err
	case p == nil:
		return errors.New("the VM does not run")
	case !suspends(m):
		return errors.New("the VM has no place for its memory")
	}
	held, release := context.WithCancelCause(ctx)
	defer release(nil)
	h := &hold{release: release, over: make(chan struct{})}
	if !all.hold.CompareAndSwap(nil, h) {
		return errors.New("an earlier save of the memory has not ended: try again")
	}
	err = all.try(held, p, m.Root, h, t)
	all.hold.Store(nil)
	close(h.over)
	if err == nil {
		select {
		case <-p.Context().Done():
		case <-ctx.Done():
		}
	}
	return err
}

func (all *Trials) try(held context.Context, p *process, root *vmspec.Root, h *hold, t Trial) error {
	v := all.vm
	if v.command.stop.Load() == p.supervisor.id {
		return errStopped
	} else if err := p.memory.CheckRoom(t.Reserve); err != nil {
		return err
	} else if err := os.WriteFile(v.path(trialFile), []byte(p.supervisor.id), 0o600); err != nil {
		return err
	}
	defer func() {
		if p.Context().Err() == nil { // otherwise, the agent may be ending
			_ = os.Remove(v.path(trialFile)) // it has no effect on the next qemu
		}
	}()
	defer t.Pause(held)()
	return p.Do(p.Context(), machine.Suspend, func(ctx context.Context) error {
		if held.Err() != nil {
			return context.Cause(held)
		}
		p.dropCopies(ctx)
		var moment time.Time
		err := p.memory.Try(root, func() error {
			defer func() { moment = time.Now() }()
			return p.guest.Flush(time.Now().Add(3 * guest.LongestFlush))
		})
		if err != nil {
			err = fmt.Errorf("save the memory: %w", err)
		} else if t.Saved(cmp.Or(moment, time.Now())) == nil {
			select {
			case <-held.Done():
			case <-ctx.Done():
			}
		}
		if err == nil && h.keeps.Load() {
			return nil
		}
		all.undo(p, root)
		return cmp.Or(err, context.Cause(held), machine.ErrEnded)
	})
}

// undo tries until the guest goes on, because nothing else would let it.
func (all *Trials) undo(p *process, root *vmspec.Root) {
	v := all.vm
	for err := p.memory.Undo(root); err != nil && timeutil.Sleep(p.Context(), retryPause); err = p.memory.Undo(root) {
		v.log.Warn("continuing VM after its save failed, retrying", "error", err)
	}
	v.Changed()
}

// takeOver ends the trial of an earlier agent. It reports whether the guest goes on.
func (all *Trials) takeOver(p *process, m vmspec.Machine) bool {
	v := all.vm
	id, _ := os.ReadFile(v.path(trialFile)) // most VMs have none
	if string(id) != p.supervisor.id {
		return false
	}
	ends := v.record.Dir.StartsBlocked(v.record.Name) && suspendsAtEnd(v.files(), m)
	if !ends {
		all.undo(p, m.Root)
	}
	if p.Context().Err() == nil {
		_ = os.Remove(v.path(trialFile)) // it has no effect on the next qemu
	}
	return !ends
}

// end reports whether a trial is in the way of a stop. It then repeats the stop after the trial.
func (all *Trials) end(ctx context.Context, podEnds, saves bool) bool {
	v := all.vm
	h := all.hold.Load()
	if h == nil {
		return false
	}
	h.keeps.Store(saves)
	h.release(errStopped)
	go func() {
		<-h.over
		if err := v.Stop(ctx, podEnds); err != nil && ctx.Err() == nil {
			v.log.Warn("stopping VM failed", "error", err)
		}
	}()
	return true
}
