package cnipolicy

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ciliumRule is a rule of a Cilium policy. A rule for nodes has no EndpointSelector.
type ciliumRule struct{ EndpointSelector *metav1.LabelSelector }

// The labels that Cilium adds to those of a pod.
const (
	ciliumNamespace       = "io.kubernetes.pod.namespace"
	ciliumNamespaceLabels = "io.cilium.k8s.namespace.labels."
	ciliumServiceAccount  = "io.cilium.k8s.policy.serviceaccount"
)

func ciliumSelects(p *policy, pod *corev1.Pod, ns *corev1.Namespace) bool {
	set := ciliumLabels(pod, ns)
	selects := func(rule ciliumRule) bool {
		return rule.EndpointSelector != nil && subjectOf(rule.EndpointSelector, p.Metadata.Namespace).mayMatch(set)
	}
	return selects(p.Spec.ciliumRule) || slices.ContainsFunc(p.Specs, selects)
}

// ciliumLabels returns the labels of a pod's identity.
func ciliumLabels(pod *corev1.Pod, ns *corev1.Namespace) map[string]string {
	set := map[string]string{}
	addWithPrefix(set, "", pod.Labels)
	addWithPrefix(set, ciliumNamespaceLabels, ns.Labels)
	set[ciliumNamespace], set[ciliumServiceAccount] = pod.Namespace, pod.Spec.ServiceAccountName
	return set
}

// selector is a selector of Cilium. Package labels would reject its keys.
type selector []metav1.LabelSelectorRequirement

// selectorOf returns the requirements of s, which can be nil. Their keys get a prefix in place of their source.
func selectorOf(s *metav1.LabelSelector, prefix string) (all selector) {
	if s == nil {
		return nil
	}
	all = slices.Clone(s.MatchExpressions)
	for key, value := range s.MatchLabels {
		all = append(all, equals(key, value))
	}
	for i, r := range all {
		all[i].Key = prefix + strings.TrimPrefix(strings.TrimPrefix(r.Key, "k8s:"), "any:")
	}
	return all
}

func equals(key, value string) metav1.LabelSelectorRequirement {
	return metav1.LabelSelectorRequirement{Key: key, Operator: metav1.LabelSelectorOpIn, Values: []string{value}}
}

// subjectOf returns the selector of the pods to which a policy applies. Its own namespace replaces any other.
func subjectOf(s *metav1.LabelSelector, namespace string) selector {
	all := selectorOf(s, "")
	if namespace == "" {
		return all
	}
	all = slices.DeleteFunc(all, func(r metav1.LabelSelectorRequirement) bool { return r.Key == ciliumNamespace })
	return append(all, equals(ciliumNamespace, namespace))
}

func (s selector) mayMatch(set map[string]string) bool {
	return !slices.ContainsFunc(s, func(r metav1.LabelSelectorRequirement) bool {
		value, has := set[r.Key]
		switch {
		case strings.HasPrefix(r.Key, "reserved:"): // only endpoints that are not pods have such labels
		case strings.Contains(r.Key, ":"), // another source of labels
			!has && strings.HasPrefix(r.Key, "io.cilium.") && !strings.HasPrefix(r.Key, ciliumNamespaceLabels):
			return false
		}
		switch in := has && slices.Contains(r.Values, value); r.Operator {
		case metav1.LabelSelectorOpIn:
			return !in
		case metav1.LabelSelectorOpNotIn:
			return in
		case metav1.LabelSelectorOpExists:
			return !has
		case metav1.LabelSelectorOpDoesNotExist:
			return has
		}
		return false
	})
}

// namespace returns the only namespace that s selects by name, or "".
func (s selector) namespace() string {
	for _, r := range s {
		if r.Key == ciliumNamespace && r.Operator == metav1.LabelSelectorOpIn && len(r.Values) == 1 {
			return r.Values[0]
		}
	}
	return ""
}

// includes reports whether other has all requirements of s, so that s selects all that other does.
func (s selector) includes(other selector) bool {
	return !slices.ContainsFunc(s, func(r metav1.LabelSelectorRequirement) bool {
		return !slices.ContainsFunc(other, func(o metav1.LabelSelectorRequirement) bool {
			return o.Key == r.Key && o.Operator == r.Operator && slices.Equal(o.Values, r.Values)
		})
	})
}
