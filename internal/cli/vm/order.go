package vm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
)

const (
	// acceptPatience is how long an order waits for a leader.
	acceptPatience = time.Minute
	// cleanUpPatience is how long a command still works after Ctrl-C or its timeout.
	cleanUpPatience = 10 * time.Second
)

func cleanUpContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanUpPatience)
}

// creationContext ends [cleanUpPatience] after ctx. Until then, a slow API server has the command's whole time.
func creationContext(ctx context.Context) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpPatience, cancel) })
	return later, func() { stop(); cancel() }
}

// An order takes the command's turns in one of package vmorder.
type order struct {
	*waiter
	vm   string
	root *corev1.PersistentVolumeClaim
	// last is the order as the command has last seen it.
	last vmorder.Order
	// binding is true when the command has done all its parts. The order then goes on without it.
	binding bool
}

// The parts of a command in an order. Each runs when the order has reached the state of its name, and may be nil.
type parts struct {
	accepted, started, prepared, confirmed func(context.Context) error
	// preparing and completing are shown while the leader works.
	preparing, completing string
}

func (s *session) newOrder(m *machine, kind vmorder.Kind, snapshot string) *order {
	o := vmorder.New(kind, snapshot)
	return &order{waiter: s.waitFor(o.String()), vm: m.name, root: m.root().DeepCopy(), last: o}
}

// carryOut returns nil if the order is done. Otherwise, it has failed or is given up, or it is confirmed and goes on.
func (o *order) carryOut(ctx context.Context, p parts) error {
	if err := o.place(ctx); err != nil {
		return err
	}
	waiting, end := context.WithCancelCause(ctx)
	renewed := make(chan struct{})
	go func(id string) { defer close(renewed); end(o.renew(waiting, id)) }(o.last.ID)
	err := o.takeTurns(waiting, p)
	if failed, ok := errors.AsType[orderFailure](context.Cause(waiting)); ok && err != nil {
		err, o.last.State = failed, vmorder.Failed
	}
	end(nil)
	if <-renewed; err != nil && !o.last.State.Final() && !o.binding {
		o.giveUp(ctx)
	}
	if o.last.State == vmorder.Done {
		return nil
	}
	return err
}

// An orderFailure is the leader's message.
type orderFailure string

func (f orderFailure) Error() string { return string(f) }

var errTaken = errors.New("the VM has another order")

func (o *order) place(ctx context.Context) error {
	for {
		other, err := o.update(ctx, func(now *vmorder.Order, claim *corev1.PersistentVolumeClaim) error {
			if claim.DeletionTimestamp != nil {
				return vmorder.ErrGone
			} else if now.Open() {
				return errTaken
			}
			*now = o.last
			now.Renew()
			return nil
		})
		if !errors.Is(err, errTaken) {
			return err
		} else if err := o.awaitTurn(ctx, o.vm, o.root, other); err != nil {
			return err
		}
	}
}

func (o *order) update(
	ctx context.Context, change func(*vmorder.Order, *corev1.PersistentVolumeClaim) error,
) (vmorder.Order, error) {
	return vmorder.Update(ctx, o.kube.CoreV1().PersistentVolumeClaims(o.root.Namespace), o.root, change)
}

var errOver = errors.New("the order is over")

// write changes the order with an ID, and moves its deadline. It fails with errOver if that order has a result.
func (o *order) write(ctx context.Context, id string, change func(*vmorder.Order)) (vmorder.Order, error) {
	return o.update(ctx, func(now *vmorder.Order, _ *corev1.PersistentVolumeClaim) error {
		if now.ID != id || now.State.Final() {
			return errOver
		}
		now.Renew()
		change(now)
		return nil
	})
}

// renew returns the failure of the order, so that it ends a long part of the command.
func (o *order) renew(ctx context.Context, id string) error {
	for timeutil.Sleep(ctx, vmorder.Renewal) {
		// After an error, the next round tries again.
		if now, _ := o.write(ctx, id, func(*vmorder.Order) {}); now.ID == id && now.State == vmorder.Failed {
			return orderFailure(now.Message)
		}
	}
	return nil
}

func (o *order) takeTurns(ctx context.Context, p parts) error {
	do := func(part func(context.Context) error) func() error {
		return func() error {
			if part == nil {
				return nil
			}
			return part(ctx)
		}
	}
	await := func(s vmorder.State, text string) func() error { return func() error { return o.await(ctx, s, text) } }
	advance := func(to vmorder.State) func() error { return func() error { return o.advance(ctx, to) } }
	for _, step := range []func() error{
		await(vmorder.Accepted, ""), do(p.accepted), advance(vmorder.Started), do(p.started),
		await(vmorder.Prepared, p.preparing), do(p.prepared), advance(vmorder.Confirmed), do(p.confirmed),
	} {
		if err := step(); err != nil {
			return err
		}
	}
	o.binding = true
	return o.await(ctx, vmorder.Done, p.completing)
}

func (o *order) advance(ctx context.Context, to vmorder.State) error {
	o.last.State = to // without a reply, the write may have happened
	return o.until(ctx, func() (bool, error) {
		now, err := o.write(ctx, o.last.ID, func(now *vmorder.Order) {
			if !now.State.Reached(to) { // the answer to an earlier try may be lost
				now.State = to
			}
		})
		if err == nil || errors.Is(err, errOver) {
			return true, fail(o.see(now))
		} else if errors.Is(err, vmorder.ErrGone) {
			return false, fail(err)
		}
		return false, err
	})
}

// see takes in the order that the claim has now.
func (o *order) see(now vmorder.Order) error {
	if now.ID != o.last.ID {
		return errors.New("another command has followed before this one could read its result: see the claim's events")
	} else if o.last = now; now.State == vmorder.Failed {
		return orderFailure(now.Message)
	}
	return nil
}

func (o *order) await(ctx context.Context, state vmorder.State, text string) error {
	begin := time.Now()
	return o.until(ctx, func() (bool, error) {
		now, err := o.orderIn(ctx, o.root)
		if errors.Is(err, vmorder.ErrGone) {
			return false, fail(err)
		} else if err != nil {
			return false, err
		} else if err := o.see(now); err != nil {
			return false, fail(err)
		} else if now.State == vmorder.Placed && time.Since(begin) > acceptPatience {
			return false, fail(errors.New("nomad-kubelet has not taken the order within a minute: it is down, or older " +
				"than this command: ask its operator"))
		} else if text != "" {
			o.show.state(text)
		}
		return now.State.Reached(state), nil
	})
}

// orderIn reads the order that a root claim has now.
func (s *session) orderIn(ctx context.Context, root *corev1.PersistentVolumeClaim) (vmorder.Order, error) {
	now, err := s.kube.CoreV1().PersistentVolumeClaims(root.Namespace).Get(ctx, root.Name, metav1.GetOptions{})
	if err != nil && unlessGone(err) == nil || err == nil && now.UID != root.UID {
		return vmorder.Order{}, vmorder.ErrGone
	}
	return vmorder.Of(now), err
}

// giveUp waits a moment for the result. If it cannot tell the leader, the deadline does.
func (o *order) giveUp(ctx context.Context) {
	ctx, cancel := cleanUpContext(ctx)
	defer cancel()
	now, err := o.write(ctx, o.last.ID, func(now *vmorder.Order) { now.GivenUp = true })
	if now.ID == o.last.ID && (err == nil || errors.Is(err, errOver)) {
		o.last = now
	}
	if err == nil && now.Open() {
		_ = o.await(ctx, vmorder.Done, "") // the command has its own error
	}
}

// awaitTurn returns an error if the command of an open order is still at work. If that was killed, it waits for the
// end of the order.
func (s *session) awaitTurn(ctx context.Context, vm string, root *corev1.PersistentVolumeClaim, first vmorder.Order) error {
	w, begin := s.waitFor("the end of "+first.String()), time.Now()
	return w.until(ctx, func() (bool, error) {
		now, err := s.orderIn(ctx, root)
		switch waited := time.Since(begin); {
		case errors.Is(err, vmorder.ErrGone):
			return true, nil
		case err != nil:
			return false, err
		case now.ID != "" && (now.ID != first.ID || !now.GivenUp && !now.Deadline.Equal(first.Deadline)):
			return false, fail(busyError(vm, now))
		case !now.Open():
			return true, nil
		case now.State == vmorder.Placed && waited > vmorder.Lease: // no leader has taken it
			_, err := (&order{waiter: w, root: root}).write(ctx, now.ID, func(o *vmorder.Order) { o.GivenUp = true })
			return false, err
		case waited > vmorder.Lease+cleanUpPatience && now.State != vmorder.Confirmed:
			return false, fail(fmt.Errorf("VM %s is busy with %s (order %s), which nomad-kubelet has not ended yet: "+
				"try again later", vm, now, now.ID))
		case waited > vmorder.Renewal:
			s.show.state("Waiting for the end of " + now.String() + ", whose command is gone.")
		}
		return false, nil
	})
}

func busyError(vm string, o vmorder.Order) error {
	return fmt.Errorf("VM %s is busy with %s (order %s) of another command: try again when that has ended", vm, o, o.ID)
}

// findIdle is [session.find] for a verb that an order excludes. It can go on beside the given kinds.
func (s *session) findIdle(ctx context.Context, name string, beside ...vmorder.Kind) (*machine, inventory, error) {
	m, all, err := s.find(ctx, name)
	for err == nil {
		o := vmorder.Of(m.root())
		if !o.Open() || slices.Contains(beside, o.Kind) {
			break
		} else if err = s.awaitTurn(ctx, m.name, m.root(), o); err == nil {
			m, all, err = s.findAgain(ctx, m)
		}
	}
	return m, all, err
}
