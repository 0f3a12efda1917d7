package dryrun

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/unprefixed"
)

// checkPrefixes notes the labels and annotations of an object that lack our prefix.
func (m *manifests) checkPrefixes(source string, o metav1.Object) {
	for _, key := range unprefixed.In(o) {
		m.unprefixed = append(m.unprefixed, fmt.Sprintf("%s: warning: %.500s", source, key))
	}
}
