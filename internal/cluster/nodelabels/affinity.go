package nodelabels

import (
	"cmp"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Require returns a copy of a pod's affinity that also has a requirement for the labels of the node. a may be nil.
func Require(a *corev1.Affinity, r corev1.NodeSelectorRequirement) *corev1.Affinity {
	a = cmp.Or(a.DeepCopy(), &corev1.Affinity{})
	a.NodeAffinity = cmp.Or(a.NodeAffinity, &corev1.NodeAffinity{})
	required := cmp.Or(a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution,
		&corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{}}})
	same := func(other corev1.NodeSelectorRequirement) bool { return reflect.DeepEqual(other, r) }
	for i := range required.NodeSelectorTerms {
		if term := &required.NodeSelectorTerms[i]; !slices.ContainsFunc(term.MatchExpressions, same) {
			term.MatchExpressions = append(term.MatchExpressions, r)
		}
	}
	a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = required
	return a
}
