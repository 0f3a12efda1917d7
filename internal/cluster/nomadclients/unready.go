package nomadclients

import (
	"cmp"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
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
	if runtime.Driver == translate.DriverDocker && !runtime.Sandbox {
		cause = cmp.Or(cause, readiness.Runtime.In(c.Meta))
	}
	if network == translate.NetworkNetbridge {
		cause = cmp.Or(cause, readiness.Network.In(c.Meta))
	}
	return cause
}

// Lacks returns why the client cannot run the sandboxes or VMs of a runtime, or "". known is false while Nomad cannot
// tell, as after a reboot.
func (c ClientInfo) Lacks(runtime translate.Runtime) (cause string, known bool) {
	switch {
	case runtime.Driver == translate.DriverQemu && !c.QEMU:
		return "it lacks qemu", true
	case !runtime.Sandbox:
		return "", true
	case len(c.DockerRuntimes) > 0 && !slices.Contains(c.DockerRuntimes, runtimespec.SandboxRuntime):
		return "it lacks gVisor", true
	}
	cause = readiness.Sandbox.In(c.Meta)
	return cause, cause != "" || len(c.DockerRuntimes) > 0
}
