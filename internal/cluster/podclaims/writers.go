package podclaims

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// warnOfWriters tells a pod that is about to start, and the pods that it joins, if they write to a claim from two
// kernels. Each gets one event with all such claims.
func (k *Keeper) warnOfWriters(pod *corev1.Pod, h reservation.Holder) {
	type writer struct {
		pod             *corev1.Pod
		writable, meets map[string]bool
	}
	own, ownKernel := &writer{pod, writableClaims(pod), map[string]bool{}}, k.OwnKernel(pod)
	writers := map[types.UID]*writer{pod.UID: own}
	for _, u := range h.Uses {
		if u.ReadOnly || !own.writable[u.Claim] {
			continue
		}
		users, _ := k.Ledger.Users(types.NamespacedName{Namespace: pod.Namespace, Name: u.Claim})
		for _, user := range users {
			other := k.Pod(user.UID)
			if other == nil || user.UID == pod.UID || user.ReadOnly || !ownKernel && !k.OwnKernel(other) {
				continue
			}
			if writers[user.UID] == nil {
				writers[user.UID] = &writer{other, writableClaims(other), map[string]bool{}}
			}
			if w := writers[user.UID]; w.writable[u.Claim] {
				own.meets[u.Claim], w.meets[u.Claim] = true, true
			}
		}
	}
	for _, w := range writers {
		if len(w.meets) > 0 {
			k.Events.Event(w.pod, podevents.Writers, corev1.EventTypeWarning, "Approximated", fmt.Sprintf(
				"two pods can write to claim %s, and one is a sandbox or a VM pod: they share no locks, and can "+
					"lose data if they write to one file: give each pod its own files, or use runc for both",
				strings.Join(slices.Sorted(maps.Keys(w.meets)), " and to claim ")))
		}
	}
}

// writableClaims returns the claims that a container of the pod mounts without readOnly.
func writableClaims(pod *corev1.Pod) map[string]bool {
	written, claims := map[string]bool{}, map[string]bool{}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			written[m.Name] = written[m.Name] || !m.ReadOnly
		}
	}
	for _, v := range pod.Spec.Volumes {
		if claim := translate.ClaimName(pod, &v); claim != "" && written[v.Name] {
			claims[claim] = true
		}
	}
	return claims
}
