package fleet

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
)

// term is a wish to stay away from some pods.
type term struct {
	// topology is the label whose values separate the pods, such as the host name.
	topology string
	weight   int
	matches  func(*corev1.Pod) bool
}

// constraintWeight is the weight of a spread constraint. It equals the highest weight of an anti-affinity.
const constraintWeight = 100

// spreadTerms returns the pod's preferred anti-affinities and spread constraints. Like kube-scheduler, it spreads the
// pods of a controller by default, if the pod has no spread constraints.
func spreadTerms(pod *corev1.Pod) (terms []term) {
	for _, c := range pod.Spec.TopologySpreadConstraints {
		selected := selects(c.LabelSelector)
		terms = append(terms, term{c.TopologyKey, constraintWeight, func(other *corev1.Pod) bool {
			differs := func(key string) bool { return pod.Labels[key] != "" && other.Labels[key] != pod.Labels[key] }
			return other.Namespace == pod.Namespace && selected(other) && !slices.ContainsFunc(c.MatchLabelKeys, differs)
		}})
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && len(terms) == 0 {
		sibling := func(other *corev1.Pod) bool {
			ref := metav1.GetControllerOfNoCopy(other)
			return ref != nil && ref.UID == owner.UID
		}
		terms = append(terms, term{corev1.LabelHostname, 1, sibling}, term{corev1.LabelTopologyZone, 1, sibling})
	}
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAntiAffinity == nil {
		return terms
	}
	for _, w := range pod.Spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		terms = append(terms, term{w.PodAffinityTerm.TopologyKey, int(w.Weight), podfit.Term(pod, w.PodAffinityTerm)})
	}
	return terms
}

func selects(s *metav1.LabelSelector) func(*corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(s)
	return func(pod *corev1.Pod) bool { return err == nil && selector.Matches(labels.Set(pod.Labels)) }
}
