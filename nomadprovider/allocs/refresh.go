package allocs

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Refresh reads the jobs and allocations of a deleted pod from Nomad, in case an event is lost. It reports whether
// Nomad has a job. If so, call it again later: the answer can cross the event of a purge, and bring the entry back.
func (c *Cache) Refresh(ctx context.Context, namespace string, uid types.UID) (found bool, err error) {
	s := &namespaceSync{client: c.client, namespace: namespace}
	if i := slices.IndexFunc(c.namespaces, func(s *namespaceSync) bool { return s.namespace == namespace }); i >= 0 {
		s = c.namespaces[i]
	}
	jobs, index, err := c.listJobs(ctx, s, translate.JobID(c.cluster, uid), translate.EphemeralJobPrefix(c.cluster, uid))
	if err != nil {
		return false, fmt.Errorf("list the jobs of pod %s: %w", uid, err)
	}
	for k, j := range jobs {
		q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
		stubs, meta, err := c.client.Jobs().Allocations(j.ID, true, q)
		if err != nil {
			return true, fmt.Errorf("list the allocations of job %s: %w", j.ID, err)
		}
		// Nomad's garbage collection deletes allocations without an event.
		collected := func(a *api.Allocation) bool {
			return a.ModifyIndex <= meta.LastIndex &&
				!slices.ContainsFunc(stubs, func(s *api.AllocationListStub) bool { return s.ID == a.ID })
		}
		c.apply(change{k, func(e *Entry) bool {
			e.putJob(j)
			e.Allocs = slices.DeleteFunc(e.Allocs, collected)
			for _, stub := range stubs {
				e.putAlloc(fromStub(stub))
			}
			return true // also without a change, so that a request to stop the job is repeated
		}})
	}
	c.applyAll(func() []change {
		gone := c.missingLocked(s, jobs, index+1, slices.Values([]types.UID{uid}))
		for _, ch := range gone {
			s.journal.Note(index, ch)
		}
		return gone
	})
	return len(jobs) > 0, nil
}
