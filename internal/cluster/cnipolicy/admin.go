package cnipolicy

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// adminSubject is the subject of an AdminNetworkPolicy, a BaselineAdminNetworkPolicy or a ClusterNetworkPolicy
// (sigs.k8s.io/network-policy-api). It has one field, unless a later version has added another.
type adminSubject struct {
	Namespaces *metav1.LabelSelector
	Pods       *struct{ NamespaceSelector, PodSelector metav1.LabelSelector }
}

func adminSelects(p *policy, pod *corev1.Pod, ns *corev1.Namespace) bool {
	matches := func(s *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		return err != nil || selector.Matches(set)
	}
	s := p.Spec.Subject
	return s.Namespaces == nil && s.Pods == nil || s.Namespaces != nil && matches(s.Namespaces, ns.Labels) ||
		s.Pods != nil && matches(&s.Pods.NamespaceSelector, ns.Labels) && matches(&s.Pods.PodSelector, pod.Labels)
}
