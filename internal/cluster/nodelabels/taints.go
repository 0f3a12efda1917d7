package nodelabels

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// AppliedTaints is the annotation that lists the taints that nomad-kubelet has added to a Node, as a JSON array of
// results of [TaintName].
const AppliedTaints = translate.Domain + "/applied-taints"

// TaintName returns "key:effect", which identifies a taint on a Node.
func TaintName(t corev1.Taint) string { return t.Key + ":" + string(t.Effect) }

// SplitTaints divides the taints of a Node by the value of its [AppliedTaints].
func SplitTaints(present []corev1.Taint, annotation string) (own, foreign []corev1.Taint) {
	var names []string
	_ = json.Unmarshal([]byte(annotation), &names) // without a valid list, all taints are foreign
	for _, t := range present {
		if slices.Contains(names, TaintName(t)) {
			own = append(own, t)
		} else {
			foreign = append(foreign, t)
		}
	}
	return own, foreign
}
