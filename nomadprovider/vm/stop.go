package vm

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/savedmemory"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Stop begins to end the VM. If the pod ends, too, and has asked for it, the VM is suspended. Otherwise, Stop presses
// the power button.
func (v *VM) Stop(ctx context.Context, podEnds bool) error {
	m, err := v.machine()
	saves := err == nil && podEnds && suspendsAtEnd(v.files(), m)
	if v.Trials.end(ctx, podEnds, saves) {
		return err
	} else if !saves {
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
		p.dropCopies(ctx)
		return p.memory.Suspend(root)
	})
	return func() error {
		switch err := <-result; {
		case errors.Is(err, savedmemory.ErrNotSaved):
			return v.shutDown(p.Context())
		case errors.Is(err, machine.ErrSuspended):
			return nil
		default:
			return err
		}
	}
}

// dropCopies ends the copies of an earlier agent, which would delay a save.
func (p *process) dropCopies(ctx context.Context) {
	if err := p.disks.DropCopies(ctx); err != nil && ctx.Err() == nil {
		p.Log.Warn("ending copies of VM before its save failed", "error", err)
	}
}

// commandState is what the agent wants from the container's command.
type commandState struct {
	exists atomic.Bool
	// stop and kill hold the [VM.socketID] of the qemu process that must end. stopChanged announces a new stop.
	stop, kill  atomic.Value
	stopChanged broadcast
}

// shutDown asks the guest to end: with the stop signal if it has a command, and otherwise with the power button.
func (v *VM) shutDown(ctx context.Context) error {
	v.command.stop.Store(v.socketID())
	v.command.stopChanged.announce()
	if !v.command.exists.Load() {
		return v.PressPowerButton(ctx)
	}
	_, err := v.killWaiting()
	return err
}
