package doctor

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// stateTaints follow from a cordon or from the condition Ready, which kubectl get nodes shows.
var stateTaints = []string{corev1.TaintNodeUnschedulable, corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable}

// taintCauses has the step that keeps a known controller from adding its taint again.
var taintCauses = map[string]string{
	"node.cilium.io/agent-not-ready": "keep the DaemonSet of Cilium off virtual nodes (docs/install/platforms.md#cilium)",
	corev1.TaintNodeNetworkUnavailable: "keep the route controller of your cloud from managing this Node " +
		"(docs/install/platforms.md#the-node)",
}

// foreignTaints reports taints that others have added to the virtual nodes, and other Nodes with their names.
func (d *Doctor) foreignTaints(ctx context.Context, r *report.Report) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	nodes, err := d.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return // another check reports the missing permission
	}
	for _, node := range nodes.Items {
		vn := d.virtualNodeOf(node.Name)
		if vn == nil {
			continue
		}
		if vn.Name != node.Name && node.Labels[nodelabels.VirtualNode] != vn.Name {
			r.Add(report.Check{Where: atKubernetes, What: "Node " + node.Name, Result: report.Fail,
				Found:  "belongs to another kubelet, but has a name of virtual node " + vn.Name,
				Breaks: "nomad-kubelet may act as this Node, and read the Secrets of its pods",
				Remedy: "rename the virtual node, or that Node"})
			continue
		}
		_, foreign := nodelabels.SplitTaints(node.Spec.Taints, node.Annotations[nodelabels.AppliedTaints])
		for _, t := range foreign {
			if t.Effect == corev1.TaintEffectPreferNoSchedule || slices.Contains(stateTaints, t.Key) {
				continue
			}
			remedy := fmt.Sprintf("kubectl taint node %s %s-", node.Name, nodelabels.TaintName(t))
			if cause := taintCauses[t.Key]; cause != "" {
				remedy = cause + ", then run:\n" + remedy
			} else {
				remedy += "\nto keep the taint, add it to the taints of the virtual node in the configuration"
			}
			r.Add(report.Check{Where: atKubernetes, What: "taints of Node " + node.Name, Result: report.Fail,
				Found:  "somebody else has added " + t.ToString(),
				Breaks: "pods that do not tolerate it stay Pending, and do not burst", Remedy: remedy})
		}
	}
}

// virtualNodeOf returns the virtual node that has the Node with this name, or nil.
func (d *Doctor) virtualNodeOf(node string) *config.VirtualNode {
	for i := range d.Config.VirtualNodes {
		if vn := &d.Config.VirtualNodes[i]; vn.HasNode(node) {
			return vn
		}
	}
	return nil
}
