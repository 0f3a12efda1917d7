package nomadclients

import (
	"cmp"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Unready returns why a new pod with a runtime and a network would not work on the client, or "".
func (c ClientInfo) Unready(runtime translate.Runtime, network translate.NetworkMode) string {
	if runtime.Driver == translate.DriverMock {
		return ""
	}
	lack, _ := c.Lacks(runtime)
	cause := cmp.Or(readiness.Agent.In(c.Meta), lack)
	if runtime.Driver == translate.DriverDocker && !runtime.Sandbox && !runtime.VMPod {
		cause = cmp.Or(cause, readiness.Runtime.In(c.Meta))
	}
	if _, given := runtime.Config["accelerator"]; runtime.Driver == translate.DriverQemu && !given && c.Accelerator == "" {
		cause = cmp.Or(cause, "its test of KVM has not ended")
	}
	if network == translate.NetworkNetbridge {
		cause = cmp.Or(cause, readiness.Network.In(c.Meta))
	}
	return cause
}

// NeedsPauseContainers reports whether the client's agent cannot make the namespaces of pods.
func (c ClientInfo) NeedsPauseContainers() bool { return readiness.Namespaces.In(c.Meta) != "" }

// Lacks returns why the client cannot run the sandboxes or VMs of a runtime, or "". known is false while Nomad cannot
// tell, as after a reboot.
func (c ClientInfo) Lacks(runtime translate.Runtime) (cause string, known bool) {
	switch {
	case runtime.Driver == translate.DriverQemu && !c.QEMU:
		return "it lacks qemu", true
	case runtime.Driver == translate.DriverQemu && c.Accelerator == "" && kvmtest.In(c.Meta).Broken:
		return "its qemu runs no guest", true
	case runtime.VMPod:
		return c.lacksVMPods(runtime)
	case !runtime.Sandbox:
		return "", true
	case len(c.DockerRuntimes) > 0 && !slices.Contains(c.DockerRuntimes, runtimespec.SandboxRuntime):
		return "it lacks gVisor", true
	}
	cause = readiness.Sandbox.In(c.Meta)
	return cause, cause != "" || len(c.DockerRuntimes) > 0
}

func (c ClientInfo) lacksVMPods(runtime translate.Runtime) (cause string, known bool) {
	switch {
	case len(c.DockerRuntimes) > 0 && !slices.Contains(c.DockerRuntimes, vmpod.Runtime):
		return "it is not set up for VM pods", true
	case c.Accelerator == "" && !runtime.AllowEmulation && c.QEMU && !kvmtest.In(c.Meta).Broken:
		return readiness.VMPod.In(c.Meta), false // its test has not ended
	case c.Accelerator != translate.AcceleratorKVM && !runtime.AllowEmulation:
		return "it lacks KVM", true
	}
	cause = readiness.VMPod.In(c.Meta)
	return cause, cause != "" || len(c.DockerRuntimes) > 0
}
