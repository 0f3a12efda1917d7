package machine

import (
	"context"
	"errors"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// A Rank says how work on a machine gets along with other work.
type Rank int

const (
	// Check runs beside an operation: a full disk must not stop the guest for as long as a copy takes. It gives way to
	// a suspend, because with a small CPU limit, each answer of qemu can take a second of the grace period.
	Check Rank = iota
	// Routine is for the start of the guest, a copy and a growth. They take turns.
	Routine
	// Suspend cancels all other work, waits for the end of the running operation, and refuses new work.
	Suspend
)

// The reasons why work is refused or cancelled.
var (
	ErrEnded     = errors.New("the VM has ended")
	ErrSuspended = errors.New("the VM is being suspended: try again afterwards")
	ErrNoControl = errors.New("the VM has the first definition of the machine, without a control socket: recreate the pod")
)

type operation struct {
	rank   Rank
	cancel context.CancelCauseFunc
}

type operations struct {
	// turn has a value while an operation runs.
	turn chan struct{}
	mu   sync.Mutex
	// begun has the work that runs or waits.
	begun map[*operation]bool
}

// Do calls run when it is its turn. The context of run also ends with the machine, and before a suspend.
func (m *Machine) Do(ctx context.Context, rank Rank, run func(context.Context) error) error {
	return <-m.Begin(ctx, rank, run)
}

// Begin is [Machine.Do] in the background. The rank is in effect when it returns.
func (m *Machine) Begin(ctx context.Context, rank Rank, run func(context.Context) error) <-chan error {
	result := make(chan error, 1)
	if !m.Control {
		result <- ErrNoControl
		return result
	}
	ctx, cancel := context.WithCancelCause(ctx)
	forget := context.AfterFunc(m.ctx, func() { cancel(ErrEnded) })
	op := &operation{rank, cancel}
	m.operations.add(op)
	go func() {
		err := m.operations.run(ctx, op, run)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		} else if monitor.Disconnected(err) {
			err = ErrEnded
		}
		forget()
		cancel(nil)
		result <- err
	}()
	return result
}

// Suspending reports whether an operation of the rank [Suspend] runs or waits.
func (m *Machine) Suspending() bool {
	m.operations.mu.Lock()
	defer m.operations.mu.Unlock()
	return m.operations.suspending()
}

func (o *operations) suspending() bool {
	for op := range o.begun {
		if op.rank == Suspend {
			return true
		}
	}
	return false
}

func (o *operations) add(op *operation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.suspending() {
		op.cancel(ErrSuspended)
		return
	}
	if op.rank == Suspend {
		for other := range o.begun {
			other.cancel(ErrSuspended)
		}
	}
	o.begun[op] = true
}

func (o *operations) run(ctx context.Context, op *operation, run func(context.Context) error) error {
	defer func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.begun, op)
	}()
	if op.rank != Check {
		select {
		case o.turn <- struct{}{}:
			defer func() { <-o.turn }()
		case <-ctx.Done():
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return run(ctx)
}
