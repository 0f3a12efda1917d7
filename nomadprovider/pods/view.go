package pods

import (
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// RunChanged requeues a pod after the state of one of its containers has changed.
func (c *Controller) RunChanged(pod types.UID) {
	if _, ours := c.jobs.Get(pod); ours {
		c.enqueue(pod)
	}
}

// runsOf returns the agent's records of an allocation's containers, by task. The pod may be gone.
func (c *Controller) runsOf(alloc *api.Allocation) map[string]agentapi.Run {
	var names []string
	for _, task := range podview.Tasks(alloc) {
		names = append(names, agentapi.ContainerName(alloc.ID, task))
	}
	runs, _ := c.agents.Runs(alloc.NodeID, names)
	return pass.TaskRuns(alloc, runs)
}

// Run is a running container.
type Run struct {
	Container string
	// Alloc is the container's allocation. Each ephemeral container has its own.
	Alloc     *api.Allocation
	StartedAt time.Time
}

// Runs returns the running containers of a pod, including ephemeral ones.
func (c *Controller) Runs(pod *corev1.Pod) []Run {
	entry, registered := c.jobs.Get(pod.UID)
	return runningContainers(c.observe(pod, entry, registered))
}

func runningContainers(p *pass.Pass) (out []Run) {
	for _, k := range p.Containers {
		if k.State == podview.Running && !k.Run.Unconfirmed && !k.Alloc.ClientTerminalStatus() {
			out = append(out, Run{k.Spec.Name, k.Alloc, k.Run.Started})
		}
	}
	return out
}
