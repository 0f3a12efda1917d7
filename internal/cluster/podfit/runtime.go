package podfit

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const classField = "spec.runtimeClassName"

// runtimeOf returns the runtime that a label of the Nodes is about.
func (n Node) runtimeOf(key string) (runtime translate.Runtime, ok bool) {
	if class, found := strings.CutPrefix(key, nodelabels.RuntimePrefix); found {
		runtime, ok = n.LabelledRuntimes()[class]
	}
	return runtime, ok
}

// RuntimeLabel returns the label that says which Nodes can run a pod's RuntimeClass, or "" if they have none.
func (n Node) RuntimeLabel(pod *corev1.Pod) string {
	if key, valid := nodelabels.Runtime(ptr.Deref(pod.Spec.RuntimeClassName, "")); valid && n.fromNomad(key) {
		return key
	}
	return ""
}

func program(r translate.Runtime) (name, page string) {
	if r.Sandbox {
		return "gVisor", "docs/pods/sandboxes.md"
	}
	if r.VMPod {
		return "the software for VM pods", "docs/pods/vm-pods.md"
	}
	return "qemu", "docs/vms/overview.md"
}

// lacksRuntime explains an unmet demand that a RuntimeClass has added to a pod. It returns nil for other demands.
func (n Node) lacksRuntime(d demand) *Finding {
	runtime, ok := n.runtimeOf(d.key)
	if !ok || !d.holds(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{d.key: "true"}}}) {
		return nil
	}
	name, page := program(runtime)
	return &Finding{
		Rule: MissingRuntime, Field: classField,
		Problem: fmt.Sprintf("no Nomad client that the pod can get on virtual node %s has %s", n.Name, name),
		Fix:     fmt.Sprintf("install it (%s), and check the clients with kubectl nomad status", page),
	}
}

// Strays finds out whether kube-scheduler could give a pod a Node that cannot run its RuntimeClass. That takes a class
// which does not select its label.
func (n Node) Strays(pod *corev1.Pod) *Finding {
	key := n.RuntimeLabel(pod)
	if key == "" {
		return nil
	}
	for _, node := range n.registered() {
		if node.Labels[key] != "false" || node.Spec.Unschedulable || n.SelectedOn(pod, node) != nil {
			continue
		}
		runtime, _ := n.runtimeOf(key)
		name, _ := program(runtime)
		return &Finding{
			Rule: MissingRuntime, Field: classField,
			Problem: fmt.Sprintf("the pod could get Node %s, which lacks %s", node.Name, name),
			Fix: fmt.Sprintf("install it there, or add %s=true to scheduling.nodeSelector of the RuntimeClass, and to "+
				"the labels of the regular nodes that run the class", key),
		}
	}
	return nil
}
