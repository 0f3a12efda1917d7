package pods

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podmac"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// admitMAC gives the root volume of a VM the MAC of its card in a LAN, or takes an earlier one away. It returns false if
// the pod must wait. Call it when no other pod has reserved the volume or the MAC: that check also requeues the
// pod when a MAC is freed.
func (sr *starter) admitMAC(ctx context.Context, p *pass.Pass) (ready bool, err error) {
	card := sr.claims.Card(forClaims(p))
	if card.Root == "" || borrowsRoot(p.Pod, card) {
		return true, nil
	}
	pv := sr.objects.Volume(p.Pod, card.Root)
	if pv == nil {
		return false, nil // a change of the claim requeues the pod
	}
	refusal, err := sr.macs.Take(ctx, pv, card)
	if err != nil {
		sr.status.RecordSyncError(p.Pod, err)
		return false, errors.Join(err, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, err.Error()))
	} else if refusal != "" {
		sr.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, reasonNoAddress, refusal)
		return false, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, refusal)
	}
	return true, nil
}

// borrowsRoot reports whether a pod may only boot the disk of a stopped VM, as for a rescue. That VM keeps its MAC.
func borrowsRoot(pod *corev1.Pod, card reservation.Card) bool {
	return card.MAC == "" && metav1.GetControllerOf(pod) == nil
}

// keepMAC notes the MAC of a running VM whose root volume lacks it, as after an upgrade or a restore.
func (rn *runner) keepMAC(ctx context.Context, p *pass.Pass) error {
	if p.Admitted.Annotations[vmlan.Name] == "" || p.Alloc == nil || p.Alloc.ClientTerminalStatus() {
		return nil
	}
	if holder, _ := rn.ledger.Get(p.Pod.UID); holder.Allocation != p.Alloc.ID || !rn.deliverer.watch(p.Pod) {
		return nil
	}
	card := rn.claims.Card(forClaims(p))
	if pv := rn.objects.Volume(p.Pod, card.Root); pv != nil && card.MAC != "" {
		return podmac.Note(ctx, rn.kube, pv, card.Station)
	}
	return nil
}
