package traps

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/unprefixed"
)

// missingPrefixes returns a trap for each of our labels and annotations that lacks its prefix.
func missingPrefixes[T metav1.Object](kind string, objects ...T) (found []Trap) {
	for _, o := range objects {
		if o.GetDeletionTimestamp() != nil {
			continue
		}
		for _, key := range unprefixed.In(o) {
			found = append(found, Trap{
				Object: corev1.ObjectReference{
					APIVersion: "v1", Kind: kind, Name: o.GetName(), UID: o.GetUID(),
					Namespace: cmp.Or(o.GetNamespace(), o.GetName()), // otherwise, a namespace's event is in "default"
				},
				Reason: MissingPrefix, Found: "the " + key.What + " " + key.Written + " lacks the prefix of nomad-kubelet",
				Breaks: "it has no effect", Remedy: "write " + key.Wanted,
			})
		}
	}
	return found
}
