package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A trial is the work for a suspend or an upload. The agent of the VM does both, and undoes them if the leader hangs up.
type trial struct {
	*Service
	root  *corev1.PersistentVolumeClaim
	order vmorder.Order

	vm   *reservation.Holder
	conn *volumeapi.Conn
}

func (t *trial) prepare(ctx context.Context) (moment time.Time, err error) {
	if t.vm = t.vmOn(keyOf(t.root)); t.vm == nil {
		return moment, errors.New("the VM does not run")
	}
	o := volumeapi.Order{Action: volumeapi.Upload, Namespace: t.root.Namespace, Allocation: t.vm.Allocation, Once: t.order.ID}
	if t.order.Kind == vmorder.Suspend {
		o.Action = volumeapi.Suspend
		_, o.Reserve, _ = t.room(ctx, t.vm.Client) // the order has the same errors, unless the volume is shared
	}
	var first volumeapi.Message
	if t.conn, first, err = t.Service.order(ctx, t.vm.Client, o); first.Moment == nil {
		return moment, cmp.Or(err, errors.New("the agent has sent no result"))
	}
	return first.Moment.At, nil
}

func (t *trial) commit(ctx context.Context, lapsed <-chan struct{}) (time.Time, error) {
	_ = t.conn.Finish(volumeapi.Result{}, nil) // the VM may have ended already, and Wait reports all else
	result := make(chan error, 1)
	go func() { _, err := t.conn.Wait(); result <- err }()
	select {
	case err := <-result:
		return time.Now(), err
	case <-lapsed:
	}
	// The end of the pod completes a suspend. Only the command would bring that about. In doubt, the guest goes on: if
	// the pod ends after all, its annotation has the memory saved again.
	if t.order.Kind == vmorder.Suspend {
		if pod, err := t.livePod(ctx, reservation.User{UID: t.vm.UID, Pod: t.vm.Pod()}); err != nil {
			return time.Time{}, fmt.Errorf("the command no longer answers, and the VM's pod cannot be read: %w", err)
		} else if pod != nil {
			return time.Time{}, errors.New("the command has not stopped the VM, so its guest goes on")
		}
	}
	err := <-result
	return time.Now(), err
}

func (t *trial) takeOver(_ context.Context, o vmorder.Order) error {
	if o.State == vmorder.Confirmed {
		return fmt.Errorf("%w before it knew the result: see the events of the VM's pod", errInterrupted)
	}
	return errInterrupted
}

func (*trial) end(error) {}
