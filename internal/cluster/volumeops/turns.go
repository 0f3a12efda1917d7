package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
)

var (
	errGivenUp     = errors.New("the command has given the order up")
	errDeadline    = errors.New("the deadline has passed, because the command has not answered")
	errReplaced    = errors.New("the claim has another order")
	errInterrupted = errors.New("nomad-kubelet has restarted")
)

// A work is what the leader does for one kind of order.
type work interface {
	// prepare does what can be undone. It returns the moment of the order, if that has come. Its context ends with the
	// order.
	prepare(context.Context) (time.Time, error)
	// commit completes the order, and returns its moment unless prepare has. The context ends with the leader's term,
	// and lapsed is closed when the command no longer waits.
	commit(ctx context.Context, lapsed <-chan struct{}) (time.Time, error)
	// takeOver stands in for both if an earlier leader has begun the order.
	takeOver(context.Context, vmorder.Order) error
	// end follows in any case, before the result is written.
	end(result error)
}

// An annotator is a work that changes the root claim together with the result [vmorder.Done].
type annotator interface {
	annotate(root *corev1.PersistentVolumeClaim)
}

// turns takes the leader's turns in one order.
type turns struct {
	vmOrders
	root    *corev1.PersistentVolumeClaim
	order   vmorder.Order
	changed <-chan struct{}
}

func (t *turns) run() error {
	claim, err := t.getClaim(t.term, keyOf(t.root))
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	now := vmorder.Of(claim)
	if claim.UID != t.root.UID || now.ID != t.order.ID || now.State.Final() { // the cache was behind
		return nil
	}
	var w work
	switch t.root, t.order = claim, now; now.Kind {
	case vmorder.Snapshot:
		w = &snapshot{vmOrders: t.vmOrders, root: claim, name: now.Snapshot}
	case vmorder.Restore:
		w = &restore{vmOrders: t.vmOrders, root: claim, order: now}
	case vmorder.Suspend, vmorder.Upload:
		w = &trial{Service: t.Service, root: claim, order: now}
	}
	ctx, cancel := context.WithCancelCause(t.term)
	var result error
	if now.State == vmorder.Placed {
		result = t.carryOut(ctx, cancel, w)
	} else {
		result = w.takeOver(ctx, now)
	}
	cancel(nil)
	w.end(result)
	t.answer(w, result)
	return nil
}

// carryOut calls giveUp if the command goes before it has confirmed the order.
func (t *turns) carryOut(ctx context.Context, giveUp context.CancelCauseFunc, w work) error {
	started, confirmed := make(chan struct{}), make(chan struct{})
	wanted, lapse := context.WithCancelCause(ctx)
	defer lapse(nil)
	go func(first vmorder.Order) { lapse(t.follow(wanted, first, started, confirmed)) }(t.order)
	keep := context.AfterFunc(wanted, func() { giveUp(context.Cause(wanted)) })
	turn := func(from, to vmorder.State, answered <-chan struct{}) error {
		if err := t.write(ctx, func(o *vmorder.Order, _ *corev1.PersistentVolumeClaim) error {
			if o.GivenUp {
				return errGivenUp
			} else if o.State != from {
				return fmt.Errorf("the order is %s, and not %s", o.State, from)
			}
			o.State = to
			return nil
		}); err != nil {
			return err
		}
		select {
		case <-answered:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	err := turn(vmorder.Placed, vmorder.Accepted, started)
	if err == nil {
		t.order.Moment, err = w.prepare(ctx)
	}
	if err == nil {
		// No quota counts a prepared copy. Only the command of a restore has work to do now, and that has no copy yet.
		late := time.AfterFunc(2*vmorder.Lease, func() { lapse(errDeadline) })
		if t.order.Kind == vmorder.Restore {
			late.Stop()
		}
		err = turn(vmorder.Started, vmorder.Prepared, confirmed)
		late.Stop()
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	} else if !keep() {
		return context.Cause(wanted)
	}
	moment, err := w.commit(ctx, wanted.Done())
	t.order.Moment = cmp.Or(t.order.Moment, moment)
	return err
}

// follow closes the channels when the command has taken its turns. It returns why the command no longer waits.
func (t *turns) follow(ctx context.Context, last vmorder.Order, started, confirmed chan<- struct{}) error {
	deadline := time.NewTimer(vmorder.Lease)
	defer deadline.Stop()
	for {
		claim := t.cached(keyOf(t.root))
		now := vmorder.Of(claim)
		switch {
		case claim == nil || claim.UID != t.root.UID || claim.DeletionTimestamp != nil:
			return vmorder.ErrGone
		case now.ID != last.ID:
			return errReplaced
		case now.GivenUp:
			return errGivenUp
		case !now.Deadline.Equal(last.Deadline):
			deadline.Reset(vmorder.Lease)
		}
		if last = now; started != nil && now.State.Reached(vmorder.Started) {
			close(started)
			started = nil
		}
		if confirmed != nil && now.State == vmorder.Confirmed {
			close(confirmed)
			confirmed = nil
		}
		select {
		case <-t.changed:
		case <-deadline.C:
			return errDeadline
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// write changes the order, unless it is over.
func (t *turns) write(ctx context.Context, change func(*vmorder.Order, *corev1.PersistentVolumeClaim) error) error {
	_, err := vmorder.Update(ctx, t.Kube.CoreV1().PersistentVolumeClaims(t.root.Namespace), t.root,
		func(o *vmorder.Order, claim *corev1.PersistentVolumeClaim) error {
			if o.ID != t.order.ID || o.State.Final() {
				return errReplaced
			}
			o.Site, o.Moment = t.Site, t.order.Moment.UTC()
			return change(o, claim)
		})
	return err
}

// answer writes the result. It outlasts an outage of the API server, because no later leader would know it.
func (t *turns) answer(w work, result error) {
	if result != nil {
		t.order.Moment = time.Time{}
	}
	for pause := 200 * time.Millisecond; t.term.Err() == nil; pause = min(2*pause, 15*time.Second) {
		err := t.write(t.term, func(o *vmorder.Order, claim *corev1.PersistentVolumeClaim) error {
			if o.State = vmorder.Done; result != nil {
				o.State, o.Message = vmorder.Failed, fmt.Sprintf("%.2000s", result)
			} else if a, ok := w.(annotator); ok {
				a.annotate(claim)
			}
			return nil
		})
		switch {
		case err == nil && result != nil:
			t.Recorder.Eventf(t.root, corev1.EventTypeWarning, "OrderFailed", "Order %s, %s, has failed: %.900s",
				t.order.ID, t.order, result)
		case apierrors.IsForbidden(err), apierrors.IsInvalid(err):
			t.Log.Warn("writing the result of a VM's order failed", "claim", keyOf(t.root), "error", err)
		case err != nil && !errors.Is(err, errReplaced) && !errors.Is(err, vmorder.ErrGone):
			timeutil.Sleep(t.term, pause)
			continue
		}
		return
	}
}
