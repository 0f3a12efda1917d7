package offload

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// candidates returns the virtual nodes that the pod and its namespace allow. chosen is the value of [LabelNode].
func candidates(pod *corev1.Pod, all []podfit.Node, chosen string) (nodes []podfit.Node, err error) {
	if chosen != "" {
		i := slices.Index(names(all), chosen)
		if i < 0 {
			return nil, fmt.Errorf("the namespace has the label %s=%s, but no virtual node has this name: use %s",
				LabelNode, chosen, strings.Join(names(all), " or "))
		}
		all = all[i : i+1]
	}
	for _, n := range all {
		problem := mismatch(pod, n)
		for _, taint := range podfit.Untolerated(pod, *n.Taints) {
			// With its own taint, an operator reserves one of several nodes, for example that with the GPUs.
			if taint.Key != config.TaintKey && len(all) > 1 && problem == nil {
				problem = fmt.Errorf("spec.tolerations: virtual node %s has the taint %s: tolerate it, or label the "+
					"namespace %s=%[1]s", n.Name, taint.ToString(), LabelNode)
			}
		}
		if err = errors.Join(err, problem); problem == nil {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) == 0 {
		return nil, err
	}
	return nodes, nil
}

func names(nodes []podfit.Node) (list []string) {
	for _, n := range nodes {
		list = append(list, n.Name)
	}
	return list
}

// mismatch returns the field that keeps a pod off a node.
func mismatch(pod *corev1.Pod, n podfit.Node) error {
	if name := pod.Spec.NodeName; name != "" && !n.HasNode(name) {
		return fmt.Errorf("spec.nodeName: %s is not virtual node %s: remove it", name, n.Name)
	}
	if f := n.Selected(pod); f != nil && f.Blocks {
		return errors.New(f.String())
	}
	return nil
}

// place lets the pod run on these nodes, and on no other. A second call changes nothing.
func (d *draft) place(nodes []podfit.Node) {
	for _, n := range nodes {
		for _, t := range podfit.Untolerated(&d.Pod, *n.Taints) {
			d.tolerate(corev1.Toleration{Key: t.Key, Operator: corev1.TolerationOpEqual, Value: t.Value, Effect: t.Effect})
		}
	}
	d.selectLabel("type", "virtual-kubelet")
	if len(nodes) == 1 {
		d.selectLabel(nodelabels.VirtualNode, nodes[0].Name)
	} else {
		d.requireNodes(names(nodes))
	}
}

// selectRuntime keeps a sandbox or VM off the Nodes that cannot run it, also if its RuntimeClass does not.
func (d *draft) selectRuntime(nodes []podfit.Node) {
	if !slices.ContainsFunc(nodes, func(n podfit.Node) bool { return n.RuntimeLabel(&d.Pod) == "" }) {
		d.selectLabel(nodes[0].RuntimeLabel(&d.Pod), "true")
	}
}
