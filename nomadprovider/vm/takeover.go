package vm

import (
	"context"
	"sync"
	"time"
)

// After its restart, the agent gets requests for a running VM before it has taken over the qemu process.

// awaitsTakeover reports whether qemu runs by its record, although this agent does not control it yet.
func (v *VM) awaitsTakeover() bool {
	run, err := v.record.Dir.Read(v.record.Name)
	return err == nil && run.Running() && run.ID == v.socketID() && v.process.Load() == nil
}

// runs reports whether qemu has opened its disks, also if this agent has not taken it over yet.
func (v *VM) runs() bool { return v.awaitsTakeover() || v.process.Load() != nil }

// takenOver returns the running qemu, or nil. After a restart of the agent, it waits until that is known.
func (v *VM) takenOver(ctx context.Context) *process {
	const patience = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	v.starts.waitWhile(ctx, func() bool { return v.process.Load() == nil && v.awaitsTakeover() && v.Running() })
	return v.process.Load()
}

// stopAfterTakeover suspends a VM whose grace period an earlier agent has begun.
func (v *VM) stopAfterTakeover(ctx context.Context) {
	if v.starts.waitWhile(ctx, v.awaitsTakeover); ctx.Err() != nil {
		return
	}
	if err := v.Stop(ctx, true); err != nil && ctx.Err() == nil {
		v.log.Warn("stopping VM failed", "error", err)
	}
}

// A broadcast tells all who wait that a state has changed.
type broadcast struct {
	mu      sync.Mutex
	changed chan struct{}
}

func (b *broadcast) announce() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// waitWhile returns when a condition is false, or ctx ends.
func (b *broadcast) waitWhile(ctx context.Context, holds func() bool) {
	for ctx.Err() == nil {
		b.mu.Lock()
		if b.changed == nil {
			b.changed = make(chan struct{})
		}
		changed := b.changed
		b.mu.Unlock()
		if !holds() {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
