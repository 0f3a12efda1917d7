package podfit

import (
	"iter"
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	schedulinghelper "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Labels reports whether a node matches the node selector and the required node affinity of a pod. missingKey is one of
// the pod's [topologyKeys] that the node lacks, or empty.
func Labels(pod *corev1.Pod, node *corev1.Node) (match bool, missingKey string) {
	match, _ = nodeaffinity.GetRequiredNodeAffinity(pod).Match(node) // an invalid term matches nothing
	for _, key := range topologyKeys(pod) {
		if !metav1.HasLabel(node.ObjectMeta, key) {
			return match, key
		}
	}
	return match, ""
}

const spread = "spec.topologySpreadConstraints"

// topologyKeys yields the labels that kube-scheduler requires on the node of a pod, each after its field. Anti-affinity
// requires none.
func topologyKeys(pod *corev1.Pod) iter.Seq2[string, string] {
	return func(yield func(field, key string) bool) {
		for _, c := range pod.Spec.TopologySpreadConstraints {
			if c.WhenUnsatisfiable == corev1.DoNotSchedule && !yield(spread, c.TopologyKey) {
				return
			}
		}
		if a := pod.Spec.Affinity; a != nil && a.PodAffinity != nil {
			for _, term := range a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
				if !yield("spec.affinity.podAffinity", term.TopologyKey) {
					return
				}
			}
		}
	}
}

// Untolerated returns the taints that keep the pod off a node.
func Untolerated(pod *corev1.Pod, taints []corev1.Taint) []corev1.Taint {
	return slices.DeleteFunc(slices.Clone(taints), func(t corev1.Taint) bool {
		return t.Effect == corev1.TaintEffectPreferNoSchedule ||
			schedulinghelper.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, &t, true)
	})
}

// Term returns a test for the pods that an affinity term of a pod means. The rules know no labels of Namespaces, so each
// namespaceSelector selects all of them.
func Term(pod *corev1.Pod, t corev1.PodAffinityTerm) func(*corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(t.LabelSelector)
	return func(other *corev1.Pod) bool {
		return err == nil && selector.Matches(labels.Set(other.Labels)) && (t.NamespaceSelector != nil ||
			slices.Contains(t.Namespaces, other.Namespace) || len(t.Namespaces) == 0 && other.Namespace == pod.Namespace)
	}
}

// Repel reports whether a host port or an anti-affinity keeps two pods off one Node.
func Repel(a, b *corev1.Pod) bool {
	shuns := func(pod, other *corev1.Pod) bool {
		return slices.ContainsFunc(AntiAffinity(pod), func(t corev1.PodAffinityTerm) bool { return Term(pod, t)(other) })
	}
	return shuns(a, b) || shuns(b, a) || sets.New(HostPorts(a)...).HasAny(HostPorts(b)...)
}

// DependsOnOtherNodes reports whether a pod has a strict rule about other pods that [Repel] does not cover.
func DependsOnOtherNodes(pod *corev1.Pod) bool {
	for range topologyKeys(pod) {
		return true
	}
	return slices.ContainsFunc(AntiAffinity(pod), func(t corev1.PodAffinityTerm) bool {
		return t.TopologyKey != corev1.LabelHostname
	})
}
