package nomadclients

import (
	"context"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
)

// HoldPrefix returns the start of the IDs of a cluster's jobs that keep room for a pod. The ID of the client follows.
func HoldPrefix(cluster string) string { return holdPrefix + cluster + "-" }

// IsHold reports whether a job is such a job, of any cluster.
func IsHold(jobID string) bool { return strings.HasPrefix(jobID, holdPrefix) }

const holdPrefix = "nomad-kubelet-hold-"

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
	// Usage also has the allocations of the pods.
	Usage *Usage
}

// On returns what other jobs reserve on a client.
func (o *OtherJobs) On(client string) Reserved {
	var sum jobsize.Size
	workloads := 0
	for _, a := range o.Usage.On(client) {
		if a.Pod == "" && !IsHold(a.Job) {
			if sum = sum.Plus(a.Size); !a.system {
				workloads++
			}
		}
	}
	return Reserved{sum.MHz, sum.MemoryMB, sum.DiskMB, sum.Devices, workloads}
}

// Synced reports whether the allocations have been read.
func (o *OtherJobs) Synced() bool { return o.Usage.Synced() }

// Run keeps the Usage up to date until ctx ends.
func (o *OtherJobs) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, namespace := range o.Usage.namespaces {
		f := &usageFeed{OtherJobs: o, namespace: namespace}
		wg.Go(func() { f.run(ctx) })
	}
	wg.Wait()
}
