package traps

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/slips"
)

var slipReasons = map[slips.Kind]Reason{
	slips.Ignored: IgnoredName, slips.Unprefixed: MissingPrefix, slips.UnusedClaim: UnusedClaim,
}

// mostSlips is the most events about the names of one object.
const mostSlips = 10

func (f *Finder) vmClasses() (classes []string) {
	if f.Config != nil {
		for _, n := range f.Config.VirtualNodes {
			classes = append(classes, slips.VMClasses(n.Runtimes)...)
		}
	}
	return classes
}

// slipsOf returns a trap for each of our names that has no effect, and for each claim that a VM does not use.
func slipsOf[T metav1.Object](kind string, vms []string, objects ...T) (found []Trap) {
	for _, o := range objects {
		if o.GetDeletionTimestamp() != nil {
			continue
		}
		pod, isPod := any(o).(*corev1.Pod)
		all := slips.In(kind, o, vms)
		for _, s := range all[:min(len(all), mostSlips)] {
			if s.Kind == slips.UnusedClaim && isPod && pod.Spec.NodeName == "" {
				continue // the cache of unbound pods can lack their mounts and annotations
			}
			found = append(found, Trap{
				Object: corev1.ObjectReference{
					APIVersion: "v1", Kind: kind, Name: o.GetName(), UID: o.GetUID(),
					Namespace: cmp.Or(o.GetNamespace(), o.GetName()), // otherwise, a namespace's event is in "default"
				},
				Reason: slipReasons[s.Kind], Found: "check " + s.Field, Breaks: "it " + s.Effect, Remedy: s.Fix,
			})
		}
	}
	return found
}
