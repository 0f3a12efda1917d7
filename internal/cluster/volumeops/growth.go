package volumeops

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// growthTimeout bounds how long the question about one claim holds up the expansion of all others.
const growthTimeout = 3 * time.Second

// GuestLacks returns why a running VM cannot use the capacity of its claim's volume yet, or "". s may be nil.
func (s *Service) GuestLacks(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume,
) string {
	if s == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, growthTimeout)
	defer cancel()
	if !until(ctx, s.Ledger.Complete) {
		return "nomad-kubelet does not know yet whether a VM has the claim"
	}
	v, vm := &volume{claim: claim, pv: pv}, s.vmOn(keyOf(claim))
	if vm == nil || v.client() == "" {
		return ""
	}
	r, err := s.ask(ctx, v.client(), volumeapi.Order{
		Action: volumeapi.Inspect, Brief: true, Namespace: claim.Namespace, Volume: v.handle(),
		Capacity: pv.Spec.Capacity.Storage().Value(),
	})
	switch {
	case err != nil:
		r.Lacks = "the agent on its Nomad client does not answer"
	case r.Lacks == "":
		return ""
	}
	return "waiting for the VM in pod " + vm.Name + ": " + r.Lacks
}
