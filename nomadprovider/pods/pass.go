package pods

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// sentTo returns what the agent has got for the pod's allocation.
func (c *Controller) sentTo(p *pass.Pass) podagents.Record { return c.sent.Get(p.Pod.UID, p.Alloc.ID) }
