package offload

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// candidates returns the virtual nodes that the pod and its namespace allow. chosen is the value of [LabelNode].
func candidates(pod *corev1.Pod, all []config.VirtualNode, chosen string) (nodes []config.VirtualNode, err error) {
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

func names(nodes []config.VirtualNode) (list []string) {
	for _, n := range nodes {
		list = append(list, n.Name)
	}
	return list
}

// mismatch returns the field with which a pod asks for another node. kube-scheduler checks the labels that the
// configuration does not fix.
func mismatch(pod *corev1.Pod, n config.VirtualNode) error {
	if name := pod.Spec.NodeName; name != "" && !n.HasNode(name) {
		return fmt.Errorf("spec.nodeName: %s is not virtual node %s: remove it", name, n.Name)
	}
	fixed := labels.Merge(labels.Set{nodelabels.VirtualNode: n.Name, translate.Domain + "/node-pool": n.NodePool}, n.Labels)
	for _, key := range slices.Sorted(maps.Keys(pod.Spec.NodeSelector)) {
		want := pod.Spec.NodeSelector[key]
		if fixed.Has(key) && fixed[key] != want || key == corev1.LabelHostname && !n.HasNode(want) {
			return fmt.Errorf("spec.nodeSelector[%s]: %q does not match virtual node %s: remove it", key, want, n.Name)
		}
	}
	return nil
}

// selectLabel adds a label to the pod's node selector.
func selectLabel(pod *corev1.Pod, key, value string) error {
	if own, set := pod.Spec.NodeSelector[key]; set && own != value {
		return fmt.Errorf("spec.nodeSelector[%s]: the pods of this namespace need %q, not %q: remove it", key, value, own)
	}
	pod.Spec.NodeSelector = labels.Merge(pod.Spec.NodeSelector, labels.Set{key: value})
	return nil
}

// place lets the pod run on these nodes, and on no other. A second call changes nothing.
func (v *verdict) place(pod *corev1.Pod, nodes []config.VirtualNode) error {
	for _, n := range nodes {
		for _, t := range podfit.Untolerated(pod, *n.Taints) {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations,
				corev1.Toleration{Key: t.Key, Operator: corev1.TolerationOpEqual, Value: t.Value, Effect: t.Effect})
		}
	}
	v.set("tolerations", pod.Spec.Tolerations)
	err := selectLabel(pod, "type", "virtual-kubelet")
	if len(nodes) == 1 {
		err = cmp.Or(err, selectLabel(pod, nodelabels.VirtualNode, nodes[0].Name))
	} else {
		v.set("affinity", nodelabels.Require(pod.Spec.Affinity, corev1.NodeSelectorRequirement{
			Key: nodelabels.VirtualNode, Operator: corev1.NodeSelectorOpIn, Values: names(nodes),
		}))
	}
	v.set("nodeSelector", pod.Spec.NodeSelector)
	return err
}
