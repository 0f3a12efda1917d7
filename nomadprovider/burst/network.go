package burst

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// refusesServices reports whether the pods behind a Service must stay off a node, because calls would not reach them.
func refusesServices(n Node) bool {
	return n.Network != translate.NetworkNetbridge && !n.Burst.IgnoreServices
}

// checkServices refuses a pod if a Service selects it and the virtual node has no pod network. The pod would become an
// endpoint, and its share of the calls would fail.
func (c *controller) checkServices(pod *corev1.Pod, n *Node) *refusal {
	if !refusesServices(*n) {
		return nil
	}
	services, _ := c.services.Services(pod.Namespace).List(labels.Everything()) // a cache does not fail
	for _, s := range services {
		if podfit.Service(s, pod) {
			return refuse("service", "Service %s selects the pod, and the node has no pod network: add the pod network, "+
				"or set burst.ignoreServices if the cluster can reach the addresses of pods on Nomad", s.Name)
		}
	}
	return nil
}

// checkCNIPolicies refuses a pod if a policy of Cilium or Calico may select it.
func (c *controller) checkCNIPolicies(ctx context.Context, pod *corev1.Pod, n *Node) *refusal {
	if n.Burst.IgnoreNetworkPolicies {
		return nil
	}
	ns, err := c.namespaces.Get(pod.Namespace)
	policy := ""
	if err == nil {
		policy, err = c.cniPolicies.Find(ctx, pod, ns)
	}
	switch {
	case apierrors.IsForbidden(err):
		// The role of the first release lacks the permission. Its pods must keep bursting.
		c.warnOnce(pod, "BurstUnchecked", "Cannot check whether a policy of Cilium or Calico selects the pod: "+
			"upgrade the Helm chart: %v", err)
	case err != nil:
		return refuseForNow("cni_policy_unknown", "cannot read the policies of Cilium or Calico: repair their API, "+
			"or set burst.ignoreNetworkPolicies: %v", err)
	case policy != "":
		return refuseForNow("cni_policy", "%s may select the pod, and Nomad clients do not enforce it: "+
			"replace it with a Kubernetes NetworkPolicy, or set burst.ignoreNetworkPolicies", policy)
	}
	return nil
}
