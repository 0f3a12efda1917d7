package podclaims

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
)

// withWrites completes a reservation from before this leader, because earlier releases have not stored how pods write.
func (k *Keeper) withWrites(h reservation.Holder) reservation.Holder {
	if pod := k.Pod(h.UID); pod != nil {
		return h.WithWrites(k.Admitted(pod))
	}
	return h
}

// FollowDebuggers makes a pod a writer of the claims that its ephemeral containers write to, until these have ended. If
// another writer is in the way, it returns the message for them.
func (k *Keeper) FollowDebuggers(ctx context.Context, pod *corev1.Pod) (refusal string, err error) {
	if !reservation.HasClaims(pod) {
		return "", nil
	}
	v, changed := k.Ledger.SetWrites(k.Admitted(pod))
	if v.Wait {
		return v.Reason + ". " + noLocks + ": mount the claim with readOnly", nil
	}
	if changed {
		k.update(pod.UID, func(r *record) { r.stored = false })
	}
	if h, _ := k.Ledger.Get(pod.UID); h.Allocation != "" && !k.record(pod.UID).ended {
		err = k.store(ctx, h)
	}
	return "", err
}

const noLocks = "A sandbox or a VM pod shares no locks with other pods"

// advice returns the sentences that say what to change, if a pod may wait for as long as the other one runs.
func advice(pod *corev1.Pod, v reservation.Verdict) (text string) {
	if v.Rule == reservation.RuleOneKernel {
		text = ". " + noLocks + ": mount the claim with readOnly. If each writer has its own files, add the volume to the " +
			"annotation " + annotations.SeparateFiles
	}
	alone := slices.Contains([]reservation.Rule{reservation.RuleOneKernel, reservation.RuleVM, reservation.RuleOnePod}, v.Rule)
	if owner := metav1.GetControllerOfNoCopy(pod); alone && owner != nil && owner.Kind == "ReplicaSet" {
		text += ". A rolling update waits forever: give the Deployment one replica, and the strategy Recreate"
	}
	return text
}
