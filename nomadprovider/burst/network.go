package burst

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/traps"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// refusesServices reports whether the pods behind a Service must stay off a node if calls would not reach them.
func refusesServices(n Node) bool { return !n.Burst.IgnoreServices }

// checkServices refuses a pod that the traffic of a Service would not reach on Nomad. Its share of the calls would
// fail, or it would stay idle.
func (c *controller) checkServices(pod *corev1.Pod, n *Node) *refusal {
	if !refusesServices(*n) {
		return nil
	}
	services, _ := c.services.Services(pod.Namespace).List(labels.Everything()) // a cache does not fail
	for _, s := range services {
		if !podfit.Service(s, pod) {
			continue
		}
		if n.Network != translate.NetworkNetbridge {
			return refuse("service", "%s, or set burst.ignoreServices if the cluster can reach the addresses of pods on Nomad",
				podfit.Node{VirtualNode: &n.VirtualNode}.Unreachable(s.Name).Message())
		}
		if why, remedy := traps.MissesNomad(s); why != "" {
			return refuse("service", "Service %s selects the pod and %s, so its traffic would miss the pod: %s, "+
				"or set burst.ignoreServices", s.Name, why, remedy)
		}
	}
	if gate := traps.BalancerGate(pod); gate != "" {
		return refuse("service", "the readiness gate %s waits for a load balancer that targets pods, which would not "+
			"reach the pod: let it target nodes, or set burst.ignoreServices", gate)
	}
	return nil
}

// checkCNIPolicies refuses a pod if a policy that no client enforces may select it, or if Cilium would not
// recognize it in the policy of a regular pod.
func (c *controller) checkCNIPolicies(ctx context.Context, pod *corev1.Pod, n *Node) *refusal {
	if n.Burst.IgnoreNetworkPolicies {
		return nil
	}
	ns, err := c.namespaces.Get(pod.Namespace)
	policy := ""
	if err == nil {
		policy, err = c.cniPolicies.Find(ctx, pod, ns)
	}
	if policy == "" && err == nil {
		var m *cnipolicy.Mismatch
		if m, err = c.cniPolicies.FindPeer(ctx, pod, n.PodRange()); m != nil {
			return refuseForNow("cilium_peer", "%s %s: %s, or set burst.ignoreNetworkPolicies", m.Policy, m.Problem, m.Fix)
		}
	}
	switch {
	case apierrors.IsForbidden(err):
		return refuseForNow("cni_policy_unknown", "may not read the network policies that could select the pod: "+
			"upgrade the Helm chart, or set burst.ignoreNetworkPolicies: %v", err)
	case err != nil:
		return refuseForNow("cni_policy_unknown", "cannot read the network policies that could select the pod: "+
			"repair their API, or set burst.ignoreNetworkPolicies: %v", err)
	case policy != "":
		return refuseForNow("cni_policy", "%s may select the pod, and Nomad clients do not enforce it: "+
			"replace it with a Kubernetes NetworkPolicy, or set burst.ignoreNetworkPolicies", policy)
	}
	return nil
}
