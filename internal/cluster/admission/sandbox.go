package admission

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func requiresSandbox(pod *corev1.Pod) bool {
	return pod.Spec.NodeSelector[nodelabels.Sandbox] == "true"
}

// checkSandbox rejects a pod that requires gVisor, if its runtime does not use it, and is no VM that the node
// accepts instead. The requirement is a node selector, because nobody can remove that from a pod.
func checkSandbox(pod *corev1.Pod, r Record, node *translate.NodeProfile) error {
	if !requiresSandbox(pod) || (r.Sandbox || r.VMPod && node.SandboxAcceptsVMPods) && r.Driver == translate.DriverDocker {
		return nil
	}
	if r.Driver == translate.DriverQemu && node.SandboxAcceptsVMs {
		return checkSandboxedVM(pod, r)
	}
	fix := "use " + translate.SandboxClass
	switch {
	case r.VMPod:
		fix += ", or set virtualNodes[].sandboxClass to the class"
	case class(pod) == translate.SandboxClass:
		fix = "set sandbox: true for it in virtualNodes[].runtimes"
	case r.Driver == translate.DriverDocker:
		fix += ", or give the name of the class the entry {driver: docker, sandbox: true} in virtualNodes[].runtimes"
	case r.Driver == translate.DriverQemu:
		fix += ", or set virtualNodes[].sandboxAcceptsVMs"
	}
	return &translate.RejectedError{Rejections: []translate.Rejection{{
		Field: "spec.runtimeClassName",
		Reason: fmt.Sprintf("the pod must run in gVisor, but %q does not use it on node %s: %s", class(pod), node.Name,
			fix),
	}}}
}

// checkSandboxedVM rejects a VM that would have more of its client than a pod in gVisor, whatever hostAccess allows.
func checkSandboxedVM(pod *corev1.Pod, r Record) error {
	var rejections []translate.Rejection
	forbid := func(set bool, field string) {
		if set {
			rejections = append(rejections, translate.Rejection{Field: field, Reason: "is not allowed in a sandbox: remove it"})
		}
	}
	if r.HostNetwork {
		rejections = append(rejections, translate.Rejection{Field: "spec.runtimeClassName", Reason: "a sandbox requires " +
			"its own address, but pods of the virtual node use the client's network: set virtualNodes[].network to bridge"})
	}
	forbid(pod.Spec.HostNetwork, "spec.hostNetwork")
	forbid(pod.Spec.HostPID, "spec.hostPID")
	forbid(pod.Spec.HostIPC, "spec.hostIPC")
	_, devices := pod.Annotations[translate.AnnotationVMPCIDevices] // qemu would stay root
	forbid(devices, "metadata.annotations["+translate.AnnotationVMPCIDevices+"]")
	for _, c := range pod.Spec.Containers {
		for _, p := range c.Ports {
			forbid(p.HostPort != 0, fmt.Sprintf("spec.containers[%s].ports[%d].hostPort", c.Name, p.ContainerPort))
		}
	}
	if len(rejections) == 0 {
		return nil
	}
	return &translate.RejectedError{Rejections: rejections}
}
