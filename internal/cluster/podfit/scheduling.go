package podfit

import (
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulinghelper "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Labels reports whether a node matches the node selector and the required node affinity of a pod. missingKey is one of
// the pod's [TopologyKeys] that the node lacks, or empty.
func Labels(pod *corev1.Pod, node *corev1.Node) (match bool, missingKey string) {
	match, _ = nodeaffinity.GetRequiredNodeAffinity(pod).Match(node) // an invalid term matches nothing
	for _, key := range TopologyKeys(pod) {
		if !metav1.HasLabel(node.ObjectMeta, key) {
			return match, key
		}
	}
	return match, ""
}

// TopologyKeys returns the labels that kube-scheduler requires on the node of a pod. Anti-affinity requires none.
func TopologyKeys(pod *corev1.Pod) (keys []string) {
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable == corev1.DoNotSchedule {
			keys = append(keys, c.TopologyKey)
		}
	}
	if a := pod.Spec.Affinity; a != nil && a.PodAffinity != nil {
		for _, term := range a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
			keys = append(keys, term.TopologyKey)
		}
	}
	return keys
}

// Untolerated returns the taints that keep the pod off a node.
func Untolerated(pod *corev1.Pod, taints []corev1.Taint) []corev1.Taint {
	return slices.DeleteFunc(slices.Clone(taints), func(t corev1.Taint) bool {
		return t.Effect == corev1.TaintEffectPreferNoSchedule ||
			schedulinghelper.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, &t, true)
	})
}

// Term returns a test for the pods that an affinity term of a pod means. nomad-kubelet may not list Namespaces, so each
// namespaceSelector selects all of them.
func Term(pod *corev1.Pod, t corev1.PodAffinityTerm) func(*corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(t.LabelSelector)
	return func(other *corev1.Pod) bool {
		return err == nil && selector.Matches(labels.Set(other.Labels)) && (t.NamespaceSelector != nil ||
			slices.Contains(t.Namespaces, other.Namespace) || len(t.Namespaces) == 0 && other.Namespace == pod.Namespace)
	}
}
