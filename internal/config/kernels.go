package config

import (
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// defaultKernelRights allows the rights in each runtime with its own kernel that does not decide that itself.
func (n *VirtualNode) defaultKernelRights(allow bool) {
	for class, r := range n.Runtimes {
		if allow && (r.Sandbox || r.VMPod) && r.KernelRights == nil {
			r.KernelRights = new(true)
			n.Runtimes[class] = r
		}
	}
}

// ClassForSandboxes returns the RuntimeClass that the pods of a namespace with run=sandbox get.
func (n *VirtualNode) ClassForSandboxes() string {
	for _, class := range ChartClasses {
		if n.SandboxClass == class || n.SandboxClass == "" && class == translate.SandboxClass {
			return n.Site().Object(class)
		}
	}
	return n.SandboxClass
}

func (n *VirtualNode) validateKernels(at string, bad func(string, ...any)) {
	for class, r := range n.Runtimes {
		field := fmt.Sprintf("%s.runtimes[%q]", at, class)
		switch {
		case r.Sandbox && r.Driver != translate.DriverDocker:
			bad("%s.sandbox: requires the driver docker, not %q", field, r.Driver)
		case r.VMPod && r.Driver != translate.DriverDocker:
			bad("%s.vmPod: requires the driver docker, not %q", field, r.Driver)
		case r.VMPod && r.Sandbox:
			bad("%s: a pod has one kernel: remove sandbox or vmPod", field)
		case r.AllowEmulation && !r.VMPod && r.Driver != translate.DriverQemu:
			bad("%s.allowEmulation: requires vmPod: true, or the driver qemu", field)
		case r.KernelRights != nil && !r.VMPod && !r.Sandbox:
			bad("%s.kernelRights: requires sandbox: true or vmPod: true. For other pods, use hostAccess", field)
		}
	}
	if r := n.Runtimes[n.SandboxClass]; n.SandboxClass != "" && !r.Sandbox && !r.VMPod {
		bad("%s.sandboxClass: %q must name one of the runtimes with sandbox: true or vmPod: true", at, n.SandboxClass)
	}
}

func (n *VirtualNode) sandboxAcceptsVMPods() bool { return n.Runtimes[n.SandboxClass].VMPod }
