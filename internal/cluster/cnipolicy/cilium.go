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
	set := map[string]string{}
	addWithPrefix(set, "", pod.Labels)
	addWithPrefix(set, ciliumNamespaceLabels, ns.Labels)
	set[ciliumNamespace], set[ciliumServiceAccount] = pod.Namespace, pod.Spec.ServiceAccountName
	excludes := func(r metav1.LabelSelectorRequirement) bool {
		key := strings.TrimPrefix(strings.TrimPrefix(r.Key, "k8s:"), "any:")
		value, has := set[key]
		switch {
		case strings.HasPrefix(key, "reserved:"): // only endpoints that are not pods have such labels
		case key == ciliumNamespace && p.Metadata.Namespace != "": // Cilium uses the policy's namespace instead
			return false
		case strings.Contains(key, ":"), // another source of labels
			!has && strings.HasPrefix(key, "io.cilium.") && !strings.HasPrefix(key, ciliumNamespaceLabels):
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
	}
	selects := func(rule ciliumRule) bool {
		return rule.EndpointSelector != nil && !slices.ContainsFunc(requirements(rule.EndpointSelector), excludes)
	}
	return selects(p.Spec.ciliumRule) || slices.ContainsFunc(p.Specs, selects)
}

// requirements returns all requirements of a selector. Package labels would reject Cilium's keys.
func requirements(s *metav1.LabelSelector) []metav1.LabelSelectorRequirement {
	all := slices.Clone(s.MatchExpressions)
	for key, value := range s.MatchLabels {
		all = append(all,
			metav1.LabelSelectorRequirement{Key: key, Operator: metav1.LabelSelectorOpIn, Values: []string{value}})
	}
	return all
}
