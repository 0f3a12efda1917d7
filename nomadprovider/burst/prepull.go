package burst

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pullahead"
)

// prePull lets a client get the images of a pod that only waits for burst.after. It returns false if something else
// keeps the pod from this virtual node. The event for that comes after the wait.
func (c *controller) prePull(ctx context.Context, key string, pod *corev1.Pod, n *Node) bool {
	if c.checkSelected(pod, n) != nil || c.checkNode(pod, n) != nil {
		return false
	}
	if !n.PrePull || c.PrePulls == nil {
		return true
	}
	c.podQueue.AddAfter(key, pullahead.Renewal)
	if !c.PrePulls.Admit(pod) {
		return true
	}
	if c.checkKubernetes(ctx, pod, n) != nil || c.checkPlace(pod, n) != nil {
		return false
	}
	admitted, r := c.checkNomad(ctx, pod, n)
	if r != nil {
		return false
	}
	fits := map[string]bool{}
	for _, name := range n.ClientNodeNames() {
		if node, err := c.nodes.Get(name); err == nil && checkFit(pod, n, node) == nil {
			fits[node.Labels[nodelabels.ClientID]] = true
		}
	}
	c.PrePulls.Ask(ctx, pod, admitted, new(n.Profile()), func(id string) bool { return !n.NodePerClient || fits[id] })
	return true
}
