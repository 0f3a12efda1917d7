// Package podfit finds the objects and the scheduling rules that can keep a pod from working on Nomad.
package podfit

import (
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// Service reports whether a Service of the pod's namespace selects the pod.
func Service(s *corev1.Service, pod *corev1.Pod) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && len(s.Spec.Selector) > 0 &&
		labels.SelectorFromValidatedSet(s.Spec.Selector).Matches(labels.Set(pod.Labels))
}

// NetworkPolicy reports whether a policy of the pod's namespace selects the pod.
func NetworkPolicy(p *networkingv1.NetworkPolicy, pod *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}
