package doctor

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/taints"
)

// stateTaints follow from a cordon or from the condition Ready, which kubectl get nodes shows.
var stateTaints = []string{corev1.TaintNodeUnschedulable, corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable}

// taintCauses has the step that keeps a known controller from adding its taint again.
var taintCauses = map[string]string{
	"node.cilium.io/agent-not-ready": "keep the DaemonSet of Cilium off virtual nodes (docs/platforms.md#cilium)",
	corev1.TaintNodeNetworkUnavailable: "keep the route controller of your cloud from managing this Node " +
		"(docs/platforms.md#the-node)",
}

// foreignTaints reports taints that others have added to the virtual nodes.
func (d *Doctor) foreignTaints(ctx context.Context, r *report.Report) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, vn := range d.Config.VirtualNodes {
		node, err := d.Kube.CoreV1().Nodes().Get(ctx, vn.Name, metav1.GetOptions{})
		if err != nil {
			continue // the Node is not registered yet, or another check reports the missing permission
		}
		_, foreign := taints.Split(node.Spec.Taints, node.Annotations[taints.Annotation])
		for _, t := range foreign {
			if t.Effect == corev1.TaintEffectPreferNoSchedule || slices.Contains(stateTaints, t.Key) {
				continue
			}
			remedy := fmt.Sprintf("kubectl taint node %s %s-", vn.Name, taints.Name(t))
			if cause := taintCauses[t.Key]; cause != "" {
				remedy = cause + ", then run:\n" + remedy
			} else {
				remedy += "\nto keep the taint, add it to the taints of the virtual node in the configuration"
			}
			r.Add(report.Check{Where: atKubernetes, What: "taints of Node " + vn.Name, Result: report.Fail,
				Found:  "somebody else has added " + t.ToString(),
				Breaks: "pods that do not tolerate it stay Pending, and do not burst", Remedy: remedy})
		}
	}
}
