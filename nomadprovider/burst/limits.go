package burst

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
)

// reservePlace refuses a pod for which the other pods of a virtual node leave no place. Otherwise, the pod counts among
// them from now on.
func (c *controller) reservePlace(pod *corev1.Pod, n *Node) *refusal {
	if !competes(pod, n) {
		return nil
	}
	c.reserving.Lock()
	defer c.reserving.Unlock()
	r := c.checkPlace(pod, n)
	if r == nil {
		c.justAllowed.Set(pod.UID, n.Name, retryInterval)
	}
	return r
}

// competes reports whether other pods can keep a pod from bursting.
func competes(pod *corev1.Pod, n *Node) bool {
	return n.NodePerClient || len(podfit.AntiAffinity(pod)) > 0
}

// checkPlace returns what [controller.reservePlace] would, and changes nothing.
func (c *controller) checkPlace(pod *corev1.Pod, n *Node) *refusal {
	if !competes(pod, n) {
		return nil
	}
	taint, _ := n.BurstTaint()
	others := map[string][]*corev1.Pod{} // by Node; those that may burst but have none yet are at ""
	for _, x := range c.pods.List() {
		other := x.(*corev1.Pod)
		counts := n.HasNode(other.Spec.NodeName)
		if other.Spec.NodeName == "" {
			node, _ := c.justAllowed.Get(other.UID)
			counts = node == n.Name || other.Labels[label] == allowed && tolerates(other, taint)
		}
		if counts && other.Status.Phase != corev1.PodSucceeded && other.Status.Phase != corev1.PodFailed {
			others[other.Spec.NodeName] = append(others[other.Spec.NodeName], other)
		}
	}
	return cmp.Or(c.checkNeighbours(pod, n, others), checkLimits(pod, n, others))
}

// checkLimits refuses a pod that would exceed the limits of a virtual node with nodePerClient.
//
// kube-scheduler enforces the limits of a virtual node only if it has one Node. With a Node for each client, a pod
// beyond the limits would get a Node and wait there, so that no autoscaler adds a regular node for it.
func checkLimits(pod *corev1.Pod, n *Node, others map[string][]*corev1.Pod) *refusal {
	if !n.NodePerClient {
		return nil
	}
	sum := fleet.RequestsOf(pod)
	for _, pods := range others {
		for _, other := range pods {
			sum = sum.Plus(fleet.RequestsOf(other))
		}
	}
	if why := sum.Exceeds(n.Limits.Quantities()); why != "" {
		return refuseForNow("limits", "%s: raise the limit, or wait", why)
	}
	return nil
}

// checkNeighbours refuses a pod if its required anti-affinity leaves it no Node. Each rival without a Node needs one.
func (c *controller) checkNeighbours(pod *corev1.Pod, n *Node, others map[string][]*corev1.Pod) *refusal {
	if len(podfit.AntiAffinity(pod)) == 0 {
		return nil
	}
	var cause *podfit.Finding
	rivals := others[""]
	for _, name := range n.NodeNames() {
		node, err := c.nodes.Get(name)
		if err != nil || checkFit(pod, n, node) != nil {
			continue
		}
		cause = n.rules().BesideOn(pod, node, others[name])
		for cause == nil && len(rivals) > 0 {
			cause, rivals = n.rules().BesideOn(pod, node, rivals[:1]), rivals[1:]
		}
		if cause == nil {
			return nil
		}
	}
	if cause == nil {
		return nil
	}
	return refuseForNow(string(cause.Rule), "%s", cause)
}
