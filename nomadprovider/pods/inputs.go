package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A container gets its image and its environment from the agent; see package inputs. The controller sends them
// with the pod's files, and keeps them up to date while the container waits for a start.

// layout returns the layout of the pod's job, or that of a new job.
func (p *pass) layout() int {
	if p.registered {
		return p.entry.Job.Layout
	}
	return translate.Layout(p.pod, &p.profile)
}

func (p *pass) hasInputs() bool {
	return p.driver == translate.DriverDocker && p.layout() >= translate.LayoutInputs
}

// awaitsInputs reports whether a container of the pod may start soon.
func (p *pass) awaitsInputs() bool {
	return p.hasInputs() && (slices.ContainsFunc(p.containers, (*podview.Container).MayStart) ||
		len(p.containers) < len(containersOf(p.pod))+len(p.pod.Spec.EphemeralContainers))
}

// allocatable returns [translate.Inputs.Allocatable]. Before the placement, the values are 0, and no container gets
// them.
func (c *Controller) allocatable(p *pass) corev1.ResourceList {
	id := ""
	if p.alloc != nil {
		id = p.alloc.NodeID
	}
	client, _ := c.Fleet.Client(id)
	if !p.hasInputs() || client.ID != id {
		return nil
	}
	return fleet.Allocatable(client, &p.profile)
}

// held returns the state of a container that the agent holds back, or nil.
func held(s agentapi.Start) *corev1.ContainerStateWaiting {
	switch s.Problem {
	case "":
		return nil
	case agentapi.ProblemPull:
		return translate.PullFailure(&corev1.Container{Image: s.Image}, truncate(s.Message, 2000), uint64(s.Failures))
	}
	return &corev1.ContainerStateWaiting{Reason: string(s.Problem), Message: truncate(s.Message, 2000)}
}

// awaitImage returns the state of an ephemeral container while the agent prepares its start, and nil afterwards.
func (c *Controller) awaitImage(p *pass, name string) *corev1.ContainerStateWaiting {
	record := agentapi.ContainerName(p.alloc.ID, translate.TaskName(name))
	runs, _ := c.agents.Runs(p.alloc.NodeID, []string{record})
	start := runs[record].NextStart
	if !p.hasInputs() || start.Ready {
		return nil
	}
	if waiting := held(start); waiting != nil {
		return waiting
	}
	return &corev1.ContainerStateWaiting{Reason: reasonCreating}
}
