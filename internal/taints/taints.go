// Package taints tells the configured taints of a virtual node from those that others have added.
package taints

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Annotation lists the taints that nomad-kubelet has added to a Node, as a JSON array of results of [Name].
const Annotation = translate.Domain + "/applied-taints"

// Name returns "key:effect", which identifies a taint on a Node.
func Name(t corev1.Taint) string { return t.Key + ":" + string(t.Effect) }

// Split divides the taints of a Node by the value of its [Annotation].
func Split(present []corev1.Taint, annotation string) (own, foreign []corev1.Taint) {
	var names []string
	_ = json.Unmarshal([]byte(annotation), &names) // without a valid list, all taints are foreign
	for _, t := range present {
		if slices.Contains(names, Name(t)) {
			own = append(own, t)
		} else {
			foreign = append(foreign, t)
		}
	}
	return own, foreign
}
