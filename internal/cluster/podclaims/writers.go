package podclaims

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// warnOfWriters tells a pod that is about to start, and a pod that it joins, if they write to a claim from two kernels.
func (k *Keeper) warnOfWriters(pod *corev1.Pod, h reservation.Holder) {
	ownKernel := k.OwnKernel(pod)
	for _, u := range h.Uses {
		if u.ReadOnly || !mountsWritable(pod, u.Claim) {
			continue
		}
		users, _ := k.Ledger.Users(types.NamespacedName{Namespace: pod.Namespace, Name: u.Claim})
		for _, user := range users {
			other := k.Pod(user.UID)
			if other == nil || user.UID == pod.UID || user.ReadOnly || !mountsWritable(other, u.Claim) ||
				!ownKernel && !k.OwnKernel(other) {
				continue
			}
			for _, p := range []*corev1.Pod{pod, other} {
				k.Events.Event(p, podevents.Writers, corev1.EventTypeWarning, "Approximated", fmt.Sprintf(
					"two pods can write to claim %s, and one is a sandbox or a VM pod: they share no locks, and can "+
						"lose data if they write to one file: give each pod its own files, or use runc for both", u.Claim))
			}
			return
		}
	}
}

// mountsWritable reports whether a container of the pod mounts a claim without readOnly.
func mountsWritable(pod *corev1.Pod, claim string) bool {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if !m.ReadOnly && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
				return v.Name == m.Name && claim != "" && translate.ClaimName(pod, &v) == claim
			}) {
				return true
			}
		}
	}
	return false
}
