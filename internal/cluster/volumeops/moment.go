package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A moment is a temporary copy of claims of a running VM, on the VM's client.
type moment struct {
	volumeapi.Moment
	vm reservation.Holder
	// ended is closed when the client no longer has it. err then says why.
	ended chan struct{}
	err   error
}

// vmOn returns the VM that has a claim for writing, or nil. Its pod may be ending.
func (s *Service) vmOn(claim types.NamespacedName) *reservation.Holder {
	users, _ := s.Ledger.Users(claim)
	for _, user := range users {
		if h, _ := s.Ledger.Get(user.UID); h.VM && !user.ReadOnly && h.Allocation != "" {
			return &h
		}
	}
	return nil
}

// runningVM is [Service.vmOn] for a pod that goes on.
func (s *Service) runningVM(ctx context.Context, v *volume) (*reservation.Holder, error) {
	vm := s.vmOn(v.key())
	if vm == nil {
		return nil, nil
	}
	if pod, err := s.livePod(ctx, reservation.User{UID: vm.UID, Pod: vm.Pod()}); pod == nil {
		return nil, err
	}
	return vm, nil
}

// writtenBy returns the names of the local claims that a VM writes to.
func writtenBy(vm *reservation.Holder) (claims []string) {
	for _, u := range vm.Uses {
		if u.Kind == reservation.Local && !u.ReadOnly && !slices.Contains(claims, u.Claim) {
			claims = append(claims, u.Claim)
		}
	}
	return claims
}

// capture returns a moment of the volumes of a VM. It lasts until ctx ends.
func (s *Service) capture(ctx context.Context, vm *reservation.Holder, volumes []*volume) (_ *moment, err error) {
	on := volumes[0].client()
	o := volumeapi.Order{Action: volumeapi.Capture, Namespace: vm.Namespace, Volume: volumes[0].handle()}
	for _, v := range volumes {
		if v.handle() != o.Volume && !slices.Contains(o.With, v.handle()) {
			o.With = append(o.With, v.handle())
		}
	}
	var conn *volumeapi.Conn
	var answer volumeapi.Message
	if _, o.Reserve, err = s.room(ctx, on); err == nil {
		conn, answer, err = s.order(ctx, on, o)
	}
	if answer.Moment == nil {
		return nil, fmt.Errorf("copy the disks of the VM in pod %s: %w", vm.Name,
			cmp.Or(err, errors.New("the agent has sent no result")))
	}
	m := &moment{Moment: *answer.Moment, vm: *vm, ended: make(chan struct{})}
	go func() {
		_, m.err = conn.Wait()
		close(m.ended)
	}()
	return m, nil
}

// id returns the value for [volumeapi.Order.Moment]. m may be nil.
func (m *moment) id() string {
	if m == nil {
		return ""
	}
	return m.ID
}

func (m *moment) hasEnded() bool {
	select {
	case <-m.ended:
		return true
	default:
		return false
	}
}

// explain returns the cause of a failed copy, which may be the end of its moment. m may be nil.
func (m *moment) explain(err error) error {
	if err != nil && m != nil && m.hasEnded() {
		return cmp.Or(m.err, err)
	}
	return err
}

func (m *moment) String() string {
	return fmt.Sprintf("the running VM in pod %s at %s", m.vm.Name, m.At.UTC().Format(time.RFC3339))
}

// warning returns a sentence if the guest has not frozen its file systems, and otherwise "".
func (m *moment) warning() string {
	if m.Unfrozen == "" {
		return ""
	}
	return fmt.Sprintf("The guest has not frozen its file systems, so the copy is as after a power cut: %s.", m.Unfrozen)
}
