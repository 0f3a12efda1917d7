package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// resizeRetry is the pause after a resize has failed.
const resizeRetry = 5 * time.Second

// resize is a running container whose inputs have another size.
type resize struct {
	name string
	run  podruns.Run
	to   inputs.Size
}

func (c resize) moreMemory() int64 {
	return c.to.Resources.MemoryLimit - c.run.Size.Resources.MemoryLimit
}

// followSizes gives the running containers of an allocation their sizes, in the background.
func (r *runs) followSizes(allocation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if timer := r.resizes[allocation]; timer != nil {
		timer.Reset(0)
		return
	}
	var turn sync.Mutex
	r.resizes[allocation] = time.AfterFunc(0, func() {
		turn.Lock()
		defer turn.Unlock()
		<-r.loaded
		message := ""
		if err := r.resize(allocation); err != nil {
			message = err.Error()
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		for name, c := range r.containers {
			if podruns.Allocation(name) == allocation && c.ResizeError != message {
				c.ResizeError = message
				c.version++
				r.notifyLocked()
			}
		}
		if timer := r.resizes[allocation]; timer != nil && message != "" && r.ctx.Err() == nil {
			timer.Reset(resizeRetry)
		}
	})
}

// sizesPod reports whether the pod's cgroup follows the inputs of a container. Those of an ephemeral one get no updates.
func sizesPod(in *inputs.Container) bool {
	return !in.Size.IsZero() && !in.Ephemeral && in.Pod != runtimespec.Resources{}
}

// podLags reports whether the pod has a cgroup with another size than in the inputs of a container.
func podLags(allocation string, in *inputs.Container) bool {
	if !sizesPod(in) {
		return false
	}
	now := podcgroup.Size(allocation)
	return now != runtimespec.Resources{} && now != in.Pod
}

// resize changes nothing unless all lower memory limits are above the usage. It lowers limits before it raises others.
// The pod's limits rise first, and drop last.
func (r *runs) resize(allocation string) error {
	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	defer cancel()
	var all []resize
	var pod runtimespec.Resources
	settled := true // no container waits for a restart, and all have the inputs of one resize
	for name, run := range r.runsOf(allocation) {
		_, task := assume.SplitContainerName(name)
		in, err := inputsOf(allocation).Read(task)
		if err != nil {
			return err
		}
		if sizesPod(&in.Container) {
			pod = cmp.Or(pod, in.Pod)
			settled = settled && pod == in.Pod && !(run.Running() && in.Size.Restarts(run.Size))
		}
		if !run.Running() || !in.Size.Replaces(run.Size) || in.Size.Restarts(run.Size) {
			continue
		}
		c := resize{name, run, in.Size}
		if all = append(all, c); c.moreMemory() < 0 {
			if err := r.checkMemory(ctx, c); err != nil {
				return fmt.Errorf("cannot decrease the memory limit of container %q: %w", task, err)
			}
		}
	}
	if pod == (runtimespec.Resources{}) {
		return r.resizeContainers(ctx, all)
	}
	if settled {
		if err := podcgroup.CheckMemory(allocation, pod.MemoryLimit); err != nil {
			return fmt.Errorf("cannot decrease the memory limit of the pod: %w", err)
		}
	}
	if err := podcgroup.Raise(allocation, pod); err != nil {
		return fmt.Errorf("raise the limits of the pod: %w", err)
	}
	if err := r.resizeContainers(ctx, all); err != nil || !settled {
		return err
	}
	if err := podcgroup.Resize(allocation, pod); err != nil {
		return fmt.Errorf("lower the limits of the pod: %w", err)
	}
	return nil
}

func (r *runs) resizeContainers(ctx context.Context, all []resize) error {
	slices.SortFunc(all, func(a, b resize) int { return cmp.Compare(a.moreMemory(), b.moreMemory()) })
	for _, c := range all {
		to := c.to.Resources
		update := container.Resources{
			CPUShares: int64(to.CPUShares), Memory: to.MemoryLimit, MemorySwap: to.MemoryLimit,
			MemoryReservation: to.MemoryReservation,
		}
		if to.CPULimit > 0 {
			update.CPUPeriod, update.CPUQuota = podcgroup.Period, podcgroup.Quota(to.CPULimit)
		}
		if err := r.updateLimits(ctx, c.run.ID, &update); err != nil {
			return err
		}
		if err := r.Dir.WriteSize(c.name, c.run.ID, c.to); err != nil {
			return err
		}
		r.read(r.ctx, c.name)
	}
	return nil
}

// updateLimits also restores memory.oom.group, which is lost in an update if systemd manages the cgroups.
func (r *runs) updateLimits(ctx context.Context, id string, limits *container.Resources) error {
	if _, err := r.Docker.ContainerUpdate(ctx, id, client.ContainerUpdateOptions{Resources: limits}); err != nil {
		return err
	}
	found, err := r.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
	if err != nil || found.Container.State == nil {
		return err
	}
	return memcgroup.KillTogether(found.Container.State.Pid, id)
}

// checkMemory is the kubelet's check. Its error omits the usage, so that it does not change the status at each try.
func (r *runs) checkMemory(ctx context.Context, c resize) error {
	answer, err := r.Docker.ContainerStats(ctx, c.run.ID, client.ContainerStatsOptions{})
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	var stats engineStats
	if err := json.NewDecoder(answer.Body).Decode(&stats); err != nil {
		return err
	}
	if limit := c.to.Resources.MemoryLimit; stats.MemoryStats.Usage >= uint64(limit) {
		return fmt.Errorf("%d is below current usage", limit)
	}
	return nil
}
