package traps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
)

// mostCallers is the most callers of a Service that a finding names.
const mostCallers = 4

func hasPods(s *corev1.Service) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && len(s.Spec.Selector) > 0
}

// Services finds those of the Services whose pods are all on Nomad, and that have a traffic policy Local or that the
// API server calls.
func (f *Finder) Services(ctx context.Context, services []*corev1.Service) (found []Trap, err error) {
	if !slices.ContainsFunc(services, hasPods) {
		return nil, nil
	}
	callers, err := f.callers(ctx)
	for _, s := range services {
		possible := serviceTraps(s, callers[service{s.Namespace, s.Name}])
		if len(possible) == 0 || !hasPods(s) {
			continue
		}
		all, failed := f.allOnNomad(ctx, s)
		if err = errors.Join(err, failed); all {
			found = append(found, possible...)
		}
	}
	return found, err
}

// serviceTraps returns the traps that a Service has if all its pods are on Nomad.
func serviceTraps(s *corev1.Service, callers []string) (found []Trap) {
	add := func(reason Reason, what, breaks, remedy string) {
		found = append(found, Trap{Object: reference("Service", &s.ObjectMeta), Reason: reason,
			Found: "all pods of the Service are on Nomad, and it " + what, Breaks: breaks, Remedy: remedy})
	}
	if more := len(callers) - mostCallers; more > 0 {
		callers = append(callers[:mostCallers:mostCallers], fmt.Sprintf("%d more", more))
	}
	if len(callers) > 0 {
		add(CalledService, "serves "+strings.Join(callers, ", "),
			"these calls fail unless the API server can reach pods on Nomad, which a managed control plane may not",
			"run these pods on regular nodes")
	}
	if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		add(LocalService, "has externalTrafficPolicy: Local", "the regular nodes drop its traffic from outside the cluster",
			"set externalTrafficPolicy: Cluster")
	}
	if ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal {
		add(LocalService, "has internalTrafficPolicy: Local", "the regular nodes drop the traffic to its cluster IP",
			"set internalTrafficPolicy: Cluster")
	}
	return found
}

func (f *Finder) allOnNomad(ctx context.Context, s *corev1.Service) (bool, error) {
	options := cached
	options.LabelSelector = labels.Set(s.Spec.Selector).String()
	list, err := f.Kube.CoreV1().Pods(s.Namespace).List(ctx, options)
	if err != nil {
		return false, err
	}
	pods := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return !active(&p) || p.Spec.NodeName == "" })
	return len(pods) > 0 && !slices.ContainsFunc(pods, func(p corev1.Pod) bool { return !f.Ours(p.Spec.NodeName) }), nil
}
