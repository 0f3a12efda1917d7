package doctor

import (
	"context"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
)

// nodeObject is what the doctor found out about this machine's Kubernetes Node. It is the zero value if the agent does
// not use a Node.
type nodeObject struct {
	read   bool
	uid    string
	ranges []netip.Prefix
	err    error
	object corev1.Node
}

func (d *Doctor) inspectNode(ctx context.Context) nodeObject {
	if d.Kube == nil || d.Config.Node.Name == "" {
		return nodeObject{}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	n, err := d.Kube.CoreV1().Nodes().Get(ctx, d.Config.Node.Name, metav1.GetOptions{})
	if err != nil {
		return nodeObject{read: true, err: err}
	}
	o := nodeObject{read: true, uid: string(n.UID), object: *n}
	for _, c := range n.Spec.PodCIDRs {
		if p, err := netip.ParsePrefix(c); err == nil && p.Addr().Is4() {
			o.ranges = append(o.ranges, p)
		}
	}
	return o
}

// checkNodeObject checks that the Node is readable and has a pod range.
func checkNodeObject(o nodeObject, c *agent.Config, n node) []report.Check {
	if !o.read {
		return nil
	}
	check := report.Check{
		Where: atCluster, What: "Node " + c.Node.Name, Result: report.OK,
		Found: "UID " + o.uid + ", ranges " + shortList(o.ranges),
	}
	switch {
	case o.err != nil:
		check.Result, check.Found, check.Breaks = report.Fail, o.err.Error(), "the agent waits until it can read the Node"
		if n.last != nil {
			// The netbridge agent can run without reading the Node: its state file has the Node's UID.
			check.Result, check.Breaks = report.Warn, "the agent does not see changes of the Node's ranges"
		}
		check.Remedy = "kubectl get node " + c.Node.Name + "; install or upgrade the Helm chart"
	case len(o.ranges) == 0 && len(c.Node.PodCIDRs) == 0 && (n.settings == nil || len(n.settings.PodSubnets) == 0):
		check.Result, check.Found = report.Fail, "spec.podCIDRs has no IPv4 range"
		check.Breaks = "the other machines have no routes to the pods of this node"
		check.Remedy = addPodSubnet
	}
	if o.err != nil || n.settings == nil {
		return []report.Check{check}
	}
	return append([]report.Check{check}, nodedevice.Check(atCluster, []corev1.Node{o.object}, n.settings.HostCIDR)...)
}
