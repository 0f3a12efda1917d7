package pods

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// cancelStarts cancels the start of allocations that Nomad is to stop before any container has run. The runtime may be
// waiting for files that will not come, and Nomad cannot stop a task during its start.
func (sp *stopper) cancelStarts(ctx context.Context, entry allocs.Entry) {
	for _, a := range live(entry) {
		stopped := a.DesiredStatus == api.AllocDesiredStatusStop && a.ClientStatus == api.AllocClientStatusPending
		if !stopped || !podview.Untouched(a) {
			continue
		}
		if sp.observer.agentSawStart(entry.Job, a) {
			continue // an old agent would take over Nomad's stop, and exit code 0 would then count as a success
		}
		err := sp.agents.BlockStarts(ctx, agents.Pod{Client: a.NodeID, Allocation: a.ID})
		if err != nil { // AgentConnected requeues the pod
			sp.log.Debug("canceling the start of an allocation failed", "allocation", a.ID, "error", err)
		}
	}
}

// killRetry is the delay between two attempts to kill a container.
const killRetry = 2 * time.Second

// killAt kills the running tasks if the deadline has passed. It returns the delay until the caller must call it again.
//
// We cannot rely on Nomad's kill timeout, because it cannot change after the task has started
// (client/allocrunner/taskrunner/driver_handle.go). The pod may have less time than that timeout: a deletion can
// shorten the grace period, and hooks and sidecars can use up part of the period.
func (sp *stopper) killAt(
	ctx context.Context, driver string, alloc *api.Allocation, deadline time.Time,
) (time.Duration, error) {
	if left := deadline.Sub(sp.clock.Now()); left > 0 {
		return left, nil
	}
	return killRetry, sp.kill(ctx, driver, alloc)
}

// kill kills all running tasks of an allocation.
func (sp *stopper) kill(ctx context.Context, driver string, alloc *api.Allocation) error {
	var errs []error
	for _, task := range podview.Tasks(alloc) {
		if podview.HasProcess(alloc, task, driver) {
			errs = append(errs, sp.killTask(ctx, driver, alloc, task))
		}
	}
	return errors.Join(errs...)
}

// killTask kills a task. It returns nil if the task has already ended.
func (sp *stopper) killTask(ctx context.Context, driver string, alloc *api.Allocation, task string) error {
	if driver == translate.DriverQemu {
		return sp.agents.KillVM(ctx, alloc.NodeID, agentapi.ContainerName(alloc.ID, task))
	}
	return sp.jobs.Kill(ctx, alloc, task)
}
