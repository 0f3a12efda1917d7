package nomadclients

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// usagePause is the shortest time between two reads. For each read, Nomad's server looks at all allocations.
const usagePause = 5 * time.Second

// Reserved is what allocations reserve on a client.
type Reserved struct {
	MHz, MemoryMB, DiskMB int64
	// Devices is the number of devices by Kubernetes resource name.
	Devices map[string]int64
	// Workloads counts the allocations of services and batch jobs.
	Workloads int
}

// OtherJobs follows what the jobs that are not pods of this cluster reserve on each client. It sees only the Nomad
// namespaces whose jobs the token may read.
type OtherJobs struct {
	Nomad   *api.Client
	Cluster string
	Log     hclog.Logger

	byClient atomic.Pointer[map[string]Reserved]
}

// On returns what other jobs reserve on a client.
func (o *OtherJobs) On(client string) Reserved {
	if m := o.byClient.Load(); m != nil {
		return (*m)[client]
	}
	return Reserved{}
}

// Synced reports whether the allocations have been read.
func (o *OtherJobs) Synced() bool { return o.byClient.Load() != nil }

// Run keeps the result of [OtherJobs.On] up to date until ctx ends.
func (o *OtherJobs) Run(ctx context.Context) {
	q := (&api.QueryOptions{
		Namespace: api.AllNamespacesNamespace,
		Params:    map[string]string{"resources": "true", "task_states": "false"},
		Filter: fmt.Sprintf(`JobID not matches %q and ClientStatus matches "^(pending|running|unknown)$"`,
			"^("+strings.Join(translate.JobIDPrefixes(o.Cluster), "|")+")"),
	}).WithContext(ctx)
	for failed := false; ctx.Err() == nil; timeutil.Sleep(ctx, usagePause) {
		allocs, meta, err := o.Nomad.Allocations().List(q)
		if err != nil {
			if !failed && ctx.Err() == nil {
				o.Log.Warn("reading the allocations of other jobs failed, retrying", "error", err)
			}
			failed, q.WaitIndex = true, 0
			continue
		}
		failed, q.WaitIndex = false, meta.LastIndex
		o.byClient.Store(new(sumByClient(allocs)))
	}
}

func sumByClient(allocs []*api.AllocationListStub) map[string]Reserved {
	sums := map[string]Reserved{}
	for _, a := range allocs {
		if a.AllocatedResources == nil {
			continue
		}
		r := sums[a.NodeID]
		if a.JobType == api.JobTypeService || a.JobType == api.JobTypeBatch {
			r.Workloads++
		}
		r.DiskMB += a.AllocatedResources.Shared.DiskMB
		for _, task := range a.AllocatedResources.Tasks {
			r.MHz, r.MemoryMB = r.MHz+task.Cpu.CpuShares, r.MemoryMB+task.Memory.MemoryMB
			for _, d := range task.Devices {
				if r.Devices == nil {
					r.Devices = map[string]int64{}
				}
				r.Devices[deviceResource(d.Vendor, d.Type)] += int64(len(d.DeviceIDs))
			}
		}
		sums[a.NodeID] = r
	}
	return sums
}
