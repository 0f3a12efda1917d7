package nomadclients

import (
	"cmp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Unready returns why a new pod with a runtime and a network would not work on the client, or "".
func (c ClientInfo) Unready(runtime translate.Runtime, network translate.NetworkMode) string {
	if runtime.Driver == translate.DriverMock {
		return ""
	}
	cause := readiness.Agent.In(c.Meta)
	if runtime.Sandbox {
		cause = cmp.Or(cause, readiness.Sandbox.In(c.Meta))
	} else if runtime.Driver == translate.DriverDocker {
		cause = cmp.Or(cause, readiness.Runtime.In(c.Meta))
	}
	if network == translate.NetworkNetbridge {
		cause = cmp.Or(cause, readiness.Network.In(c.Meta))
	}
	return cause
}
