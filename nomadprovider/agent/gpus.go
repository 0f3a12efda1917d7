package agent

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/gpuhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// adoptGPUs does for a running container what the runtime does at a start. h has its process.
func adoptGPUs(h claimlock.Holder, id, name string, want *runtimespec.Container, env []string) error {
	var ids []string
	switch {
	case want.GPU:
		ids = gpuhold.Named(env)
	case want.HeldGPUs > 0:
		_, task := assume.SplitContainerName(filepath.Base(name))
		in, err := inputsOf(h.Allocation).Read(task)
		if err != nil {
			return err
		}
		ids = in.GPUs
	default:
		return nil
	}
	return errors.Join(claimlock.GPUs.Adopt(h, ids), gpuhold.TellSystemd(id, h.PID))
}

// endingGPUs ends the grace period of a pod whose GPU Nomad has given to another job. That happens only if the servers
// have forgotten the pod: the client then signals its containers, and starts the job at the same time.
type endingGPUs struct {
	docker client.APIClient
	// signalled has the allocation of each container that has got a signal, by its Docker ID.
	signalled map[string]string
}

// observe takes each start, signal and exit of a container.
func (g *endingGPUs) observe(ctx context.Context, e events.Message) error {
	switch e.Action {
	case events.ActionDie:
		delete(g.signalled, e.Actor.ID)
		return nil
	case events.ActionKill:
		g.signalled[e.Actor.ID] = podruns.Allocation(e.Actor.Attributes["name"])
	}
	var failures error
	for id, allocation := range g.signalled {
		ids, err := claimlock.GPUs.HeldBy(ctx, allocation)
		if failures = errors.Join(failures, err); len(ids) == 0 {
			delete(g.signalled, id)
			continue
		}
		info, err := g.docker.Info(ctx, client.InfoOptions{})
		if err == nil {
			err = gpuhold.Unused(info.Info.DockerRootDir, ids)
		}
		if _, used := errors.AsType[*gpuhold.UsedError](err); used {
			delete(g.signalled, id)
			_, err = g.docker.ContainerKill(ctx, id, client.ContainerKillOptions{Signal: "KILL"})
		}
		failures = errors.Join(failures, err)
	}
	return failures
}
