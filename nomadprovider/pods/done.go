package pods

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// exitCodeSetter is an optional method of [Agents].
type exitCodeSetter interface {
	SetExitCode(ctx context.Context, client string, code agentapi.ExitCode) error
}

var _ exitCodeSetter = (*agents.Agents)(nil)

// reportDone tells the agent what only Nomad has seen, so that the right containers start:
//   - The exit code of a container, if the agent has missed it.
//   - That the next container need not wait for one that Nomad could not start, or for an init container that has
//     succeeded without a record.
func (c *Controller) reportDone(ctx context.Context, p *pass) (time.Duration, error) {
	if p.alloc == nil || p.alloc.ClientTerminalStatus() || p.driver != translate.DriverDocker {
		return 0, nil
	}
	var errs []error
	once := func(key string, send func() error) {
		var sent bool
		if c.withState(p.pod.UID, func(s *podState) { sent = s.done[key] }); sent {
			return
		}
		err := send()
		c.withState(p.pod.UID, func(s *podState) { s.done[key] = err == nil })
		errs = append(errs, err)
	}
	all := containersOf(p.pod)
	for _, k := range p.containers {
		name, last := agentapi.ContainerName(k.alloc.ID, k.task), k.run.Last()
		if setter, ok := c.Agents.(exitCodeSetter); ok && last != nil && last.Code == nil {
			if exit, known := p.exitOf(&k, *last); known {
				once(last.ID, func() error {
					return setter.SetExitCode(ctx, k.alloc.NodeID, agentapi.ExitCode{Container: name, ID: last.ID, Code: exit.Code})
				})
			}
		}
		i := slices.Index(all[:len(all)-1], k.spec)
		if i < 0 {
			continue
		}
		missed := k.init && !translate.Sidecar(k.spec) && k.state.State == "dead" && !k.state.Failed &&
			(last == nil || last.Code == nil)
		failed := !k.init && translate.BlocksNext(p.pod, i, translate.DriverDocker) && k.state.StartedAt.IsZero() &&
			slices.ContainsFunc(k.state.Events, translate.IsStartFailure)
		if missed || failed {
			once(k.task, func() error { return c.Agents.Done(ctx, k.alloc.NodeID, name) })
		}
	}
	return 0, errors.Join(errs...)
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
