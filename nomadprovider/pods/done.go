package pods

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// reportDone tells the agent to stop waiting for a container, so that the pod's next container can start. The agent
// needs this help in two cases:
//   - The agent has missed the exit of an init container.
//   - Nomad could not start a container.
func (c *Controller) reportDone(ctx context.Context, p *pass) error {
	if p.alloc == nil || p.alloc.ClientTerminalStatus() || p.driver != translate.DriverDocker {
		return nil
	}
	runs := c.runsOf(p.alloc)
	inits := len(p.pod.Spec.InitContainers)
	all := containersOf(p.pod)
	for i, ct := range all[:len(all)-1] {
		task := translate.TaskName(ct.Name)
		ts := p.alloc.TaskStates[task]
		var reported bool
		c.withState(p.pod.UID, func(s *podState) { reported = s.done[task] })
		if ts == nil || reported {
			continue
		}
		run := runs[task]
		last := run.Last()
		missed := i < inits && !translate.Sidecar(ct) && ts.State == "dead" && !ts.Failed && (last == nil || last.Code == nil)
		failed := i >= inits && translate.BlocksNext(p.pod, i, translate.DriverDocker) && ts.StartedAt.IsZero() &&
			slices.ContainsFunc(ts.Events, translate.IsStartFailure)
		if !missed && !failed {
			continue
		}
		if err := c.Agents.Done(ctx, p.alloc.NodeID, agentapi.ContainerName(p.alloc.ID, task)); err != nil {
			return err
		}
		c.withState(p.pod.UID, func(s *podState) { s.done[task] = true })
	}
	return nil
}

// containersOf returns the pod's init containers and containers, in this order.
func containersOf(pod *corev1.Pod) []*corev1.Container {
	out := make([]*corev1.Container, 0, len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			out = append(out, &list[i])
		}
	}
	return out
}
