package pods

import (
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// runsOf returns the agent's records of an allocation's containers, by task. The pod may be gone.
func (c *Controller) runsOf(alloc *api.Allocation) map[string]agentapi.Run {
	var names []string
	for _, task := range podview.Tasks(alloc) {
		names = append(names, agentapi.ContainerName(alloc.ID, task))
	}
	runs, _ := c.agents.Runs(alloc.NodeID, names)
	return pass.TaskRuns(alloc, runs)
}
