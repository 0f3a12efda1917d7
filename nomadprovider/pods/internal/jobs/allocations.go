package jobs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// collectTimeout is how long to wait for a Nomad client to delete an allocation.
const collectTimeout = 5 * time.Second

// RestartPatience is how long a pass waits for Nomad's answer to a restart.
const RestartPatience = 5 * time.Second

// MayHaveAllocation reports whether Nomad has an allocation of a job that the cache lacks so far.
func (j *Jobs) MayHaveAllocation(ctx context.Context, job allocs.Job) (bool, error) {
	stubs, _, err := j.nomad.Jobs().Allocations(job.ID, true, query(ctx, job.Namespace))
	if err != nil && !connect.NotFound(err) {
		return false, fmt.Errorf("list the allocations of job %s: %w", job.ID, err)
	}
	return slices.ContainsFunc(stubs, func(a *api.AllocationListStub) bool {
		// Nomad still lists the allocations of a job that this one has replaced. The cache never gets them.
		return a.CreateIndex > job.CreateIndex || !(&api.Allocation{ClientStatus: a.ClientStatus}).ClientTerminalStatus()
	}), nil
}

// ConfirmLostAllocation is [Jobs.ConfirmLost] for a pod's allocation.
func (j *Jobs) ConfirmLostAllocation(ctx context.Context, p *pass.Pass) error {
	if !p.Registered {
		return j.ConfirmLost(ctx, p.Profile.Namespace, translate.JobID(j.cluster, p.Pod.UID))
	}
	id := translate.AllocID(&p.Pod.Status)
	_, _, err := j.nomad.Allocations().Info(id, query(ctx, p.Entry.Job.Namespace))
	return confirmed("allocation "+id, err)
}

// Allocated reads what the cache omits. The result can be nil.
func (j *Jobs) Allocated(ctx context.Context, a *api.Allocation) (*api.AllocatedResources, error) {
	full, _, err := j.nomad.Allocations().Info(a.ID, query(ctx, a.Namespace))
	if err != nil {
		return nil, fmt.Errorf("read allocation %s: %w", a.ID, err)
	}
	return full.AllocatedResources, nil
}

// ReservedBy returns the reservation of an allocation with one task.
func (j *Jobs) ReservedBy(ctx context.Context, a *api.Allocation) (r podsize.Reservation, err error) {
	allocated, err := j.Allocated(ctx, a)
	if allocated != nil {
		for _, task := range allocated.Tasks {
			r = podsize.Reservation{MHz: task.Cpu.CpuShares, MB: task.Memory.MemoryMB}
		}
	}
	return r, err
}

// Kill kills a task. It returns nil if the task has already ended.
func (j *Jobs) Kill(ctx context.Context, alloc *api.Allocation, task string) error {
	err := j.nomad.Allocations().Signal(alloc, query(ctx, alloc.Namespace), task, "SIGKILL")
	if err == nil || assume.NotRunning.In(err.Error()) {
		return nil
	}
	return fmt.Errorf("send SIGKILL to task %s of allocation %s: %w", task, alloc.ID, err)
}

// RestartAll restarts all tasks of an allocation, also those that have finished.
func (j *Jobs) RestartAll(ctx context.Context, a *api.Allocation) error {
	return requestRestart(ctx, a, j.nomad.Allocations().RestartAllTasks)
}

// RestartTask restarts the task of a container.
func (j *Jobs) RestartTask(ctx context.Context, k *podview.Container) error {
	return requestRestart(ctx, k.Alloc, func(a *api.Allocation, q *api.QueryOptions) error {
		return j.nomad.Allocations().Restart(a, k.Task, q)
	})
}

// requestRestart does not wait for the end of a grace period. Nomad answers only then, but goes on without the caller.
func requestRestart(ctx context.Context, a *api.Allocation, send func(*api.Allocation, *api.QueryOptions) error) error {
	ctx, cancel := context.WithTimeout(ctx, RestartPatience)
	defer cancel()
	err := send(a, query(ctx, a.Namespace))
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("restart containers of allocation %s: %w", a.ID, err)
}

// Collect asks the Nomad client to delete an allocation's files now. Nomad's own garbage collection can come hours
// later.
func (j *Jobs) Collect(ctx context.Context, job allocs.Job, a *api.Allocation) {
	if client, gone := j.fleet.Client(a.NodeID); gone || fleet.Unreachable(client) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	q := query(ctx, job.Namespace)
	if _, err := j.nomad.Raw().Query("/v1/client/allocation/"+url.PathEscape(a.ID)+"/gc", &struct{}{}, q); err != nil {
		j.log.Debug("deleting an allocation failed, Nomad collects it later", "allocation", a.ID, "error", err)
	}
}

// Silent reports whether the client has said nothing about an allocation.
func Silent(a *api.Allocation) bool {
	return a.ClientStatus == api.AllocClientStatusPending && len(podview.Tasks(a)) == 0
}

// CollectIfSilent is Collect for a [Silent] allocation. It asks Nomad first, because the cache can lag.
func (j *Jobs) CollectIfSilent(ctx context.Context, job allocs.Job, a *api.Allocation) {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	current, _, err := j.nomad.Allocations().Info(a.ID, query(ctx, job.Namespace))
	if err != nil {
		j.log.Debug("reading an allocation failed, retrying", "allocation", a.ID, "error", err)
	} else if Silent(current) {
		j.Collect(ctx, job, a)
	}
}

// FreeDisk deletes the allocation of an ended pod, with its volumes. If that fails, Nomad does it later.
func (j *Jobs) FreeDisk(ctx context.Context, alloc *api.Allocation) {
	q := query(ctx, alloc.Namespace)
	// Nomad's library fails to decode the empty answer.
	if err := j.nomad.Allocations().GC(alloc, q); err != nil && !errors.Is(err, io.EOF) {
		j.log.Warn("deleting the files of an ended pod failed", "allocation", alloc.ID, "error", err)
	}
}
