package burst

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
)

// kube-scheduler enforces the limits of a virtual node only if it has one Node. With a Node for each client, a pod
// beyond the limits would get a Node and wait there, so that no autoscaler adds a regular node for it.

// reserveLimits refuses a pod that would exceed the limits of a virtual node with nodePerClient. Otherwise, the pod
// counts from now on.
func (c *controller) reserveLimits(pod *corev1.Pod, n *Node) *refusal {
	if !n.NodePerClient {
		return nil
	}
	taint, _ := n.BurstTaint()
	c.reserving.Lock()
	defer c.reserving.Unlock()
	sum := fleet.RequestsOf(pod)
	for _, x := range c.pods.List() {
		other := x.(*corev1.Pod)
		counts := n.HasNode(other.Spec.NodeName)
		if other.Spec.NodeName == "" {
			node, _ := c.justAllowed.Get(other.UID)
			counts = node == n.Name || other.Labels[label] == allowed && tolerates(other, taint)
		}
		if counts && other.Status.Phase != corev1.PodSucceeded && other.Status.Phase != corev1.PodFailed {
			sum = sum.Plus(fleet.RequestsOf(other))
		}
	}
	if why := sum.Exceeds(n.Limits.Quantities()); why != "" {
		return refuseForNow("limits", "%s: raise the limit, or wait", why)
	}
	c.justAllowed.Set(pod.UID, n.Name, retryInterval)
	return nil
}
