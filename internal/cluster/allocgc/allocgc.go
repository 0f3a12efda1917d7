// Package allocgc deletes the allocations of a job from their Nomad clients. Otherwise, a client keeps their files and
// the process IDs of their plugins for hours (see internal/client/pidhold).
package allocgc

import (
	"context"
	"slices"

	"github.com/hashicorp/nomad/api"
)

// Stopped waits until the tasks of a stopped or purged job have ended, and then deletes its allocations.
func Stopped(ctx context.Context, nomad *api.Client, namespace, job string) error {
	active := func(a *api.AllocationListStub) bool {
		return a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusPending
	}
	for q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx); ; {
		allocs, meta, err := nomad.Jobs().Allocations(job, true, q)
		if err != nil {
			return err
		}
		if q.WaitIndex = meta.LastIndex; slices.ContainsFunc(allocs, active) {
			continue
		}
		q.WaitIndex = 0
		for _, a := range allocs {
			// Ignore errors, because Nomad deletes the allocation later anyway.
			_, _ = nomad.Raw().Query("/v1/client/allocation/"+a.ID+"/gc", &struct{}{}, q)
		}
		return nil
	}
}
