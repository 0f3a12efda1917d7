package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A container gets its image and its environment from the agent; see package inputs. The controller sends them
// with the pod's files, and keeps them up to date while the container waits for a start.

// awaitImage returns the state of an ephemeral container while the agent prepares its start, and nil afterwards.
func (c *Controller) awaitImage(p *pass.Pass, name string) *corev1.ContainerStateWaiting {
	record := agentapi.ContainerName(p.Alloc.ID, translate.TaskName(name))
	runs, _ := c.agents.Runs(p.Alloc.NodeID, []string{record})
	start := runs[record].NextStart
	if !p.HasInputs() || start.Ready {
		return nil
	}
	if waiting := pass.Held(start); waiting != nil {
		return waiting
	}
	return &corev1.ContainerStateWaiting{Reason: pass.ReasonCreating}
}
