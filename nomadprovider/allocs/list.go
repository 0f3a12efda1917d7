package allocs

import (
	"context"
	"fmt"
	"strings"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/connect"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	pageSize = 500
	// maxReads limits how many allocations are read at the same time.
	maxReads = 16
)

// list reloads the cache entries of one Nomad namespace, and calls c.notify for each pod that has changed or
// disappeared. It returns the Raft index of the job list.
func (c *Cache) list(ctx context.Context, s *namespaceSync) (uint64, error) {
	jobs, index, err := c.listJobs(ctx, s)
	if err != nil {
		return 0, fmt.Errorf("list Nomad's jobs in namespace %q: %w", s.namespace, err)
	}
	allocs, err := c.listAllocs(ctx, s)
	if err != nil {
		return 0, fmt.Errorf("list Nomad's allocations in namespace %q: %w", s.namespace, err)
	}
	unplaced, err := c.listUnplaced(ctx, s, jobs, allocs)
	if err != nil {
		return 0, err
	}
	for k, j := range jobs {
		c.update(k, func(e *Entry) bool {
			changed := e.putJob(j)
			for _, a := range allocs[k] {
				changed = e.putAlloc(a) || changed
			}
			if reason := unplaced[k]; reason != "" {
				changed = e.setUnplaced(reason) || changed
			}
			return changed
		})
	}
	c.dropMissing(s, jobs, index)
	return index, nil
}

// dropMissing removes the cached jobs of a namespace that are missing from Nomad's job list. index is the Raft index
// of that list.
func (c *Cache) dropMissing(s *namespaceSync, jobs map[jobKey]Job, index uint64) {
	var gone []jobKey
	c.mu.Lock()
	for uid, known := range c.jobs {
		for ephemeral, e := range known {
			k := jobKey{uid, ephemeral}
			if _, ok := jobs[k]; ok || e.Job.Namespace != s.namespace {
				continue
			}
			// Keep the cached job if it changed after Nomad made the list.
			if e.Job.ModifyIndex <= index {
				gone = append(gone, k)
			}
		}
	}
	for _, k := range gone {
		c.forget(k)
	}
	c.mu.Unlock()
	for _, k := range gone {
		c.notify(k.uid)
	}
}

// listJobs returns the jobs of all pods in one Nomad namespace. It also returns the Raft index (the version of Nomad's
// state) at the start of the listing. The list can lack changes after that index.
func (c *Cache) listJobs(ctx context.Context, s *namespaceSync) (map[jobKey]Job, uint64, error) {
	out := map[jobKey]Job{}
	var index uint64
	for _, prefix := range translate.JobIDPrefixes(c.cluster) {
		q := (&api.QueryOptions{Namespace: s.namespace, Prefix: prefix, PerPage: pageSize}).WithContext(ctx)
		for more := true; more; more = q.NextToken != "" {
			stubs, meta, err := s.client.Jobs().ListOptions(&api.JobListOptions{Fields: &api.JobListFields{Meta: true}}, q)
			if err != nil {
				return nil, 0, err
			}
			if index == 0 {
				index = meta.LastIndex
			}
			for _, j := range stubs {
				if k, ok := c.key(j.ID); ok {
					out[k] = Job{ID: j.ID, Name: j.Name, Namespace: s.namespace, Stopped: j.Stop,
						CreateIndex: j.CreateIndex, ModifyIndex: j.ModifyIndex, Layout: translate.JobLayout(j.Meta)}
				}
			}
			q.NextToken = meta.NextToken
		}
	}
	return out, index, nil
}

func (c *Cache) listAllocs(ctx context.Context, s *namespaceSync) (map[jobKey][]*api.Allocation, error) {
	q := (&api.QueryOptions{
		Namespace: s.namespace,
		Filter:    fmt.Sprintf("JobID matches %q", "^("+strings.Join(translate.JobIDPrefixes(c.cluster), "|")+")"),
		PerPage:   pageSize,
		Params:    map[string]string{"task_states": "true"},
	}).WithContext(ctx)
	out := map[jobKey][]*api.Allocation{}
	for {
		stubs, meta, err := s.client.Allocations().List(q)
		if err != nil {
			return nil, err
		}
		page, err := c.fill(ctx, s, stubs)
		if err != nil {
			return nil, err
		}
		for _, a := range page {
			if k, ok := c.key(a.JobID); ok {
				out[k] = append(out[k], a)
			}
		}
		if q.NextToken = meta.NextToken; q.NextToken == "" {
			return out, nil
		}
	}
}

// fill converts the entries of Nomad's allocation list (stubs) to allocations. A stub lacks the network status, so
// fill requests each running allocation from Nomad. It skips that request if the cache already has the network status.
func (c *Cache) fill(ctx context.Context, s *namespaceSync, stubs []*api.AllocationListStub) (
	[]*api.Allocation, error) {
	out := make([]*api.Allocation, len(stubs))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(maxReads)
	for i, stub := range stubs {
		running := stub.ClientStatus == api.AllocClientStatusRunning || stub.ClientStatus == api.AllocClientStatusUnknown
		if !running || c.hasNetwork(stub) {
			out[i] = fromStub(stub)
			continue
		}
		g.Go(func() error {
			a, _, err := s.client.Allocations().Info(stub.ID, (&api.QueryOptions{Namespace: s.namespace}).WithContext(gctx))
			if err != nil {
				if !connect.NotFound(err) {
					return err
				}
				a = fromStub(stub) // garbage-collected since the list
			}
			out[i] = a
			return nil
		})
	}
	return out, g.Wait()
}

// hasNetwork reports whether the cache has the network status of an allocation. It always returns true for ephemeral
// containers, because they use the network of their pod.
func (c *Cache) hasNetwork(stub *api.AllocationListStub) bool {
	k, _ := c.key(stub.JobID)
	if k.ephemeral != "" {
		return true
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if e := c.entry(k); e != nil {
		for _, a := range e.Allocs {
			if a.ID == stub.ID && a.NetworkStatus != nil {
				return true
			}
		}
	}
	return false
}

func fromStub(s *api.AllocationListStub) *api.Allocation {
	return &api.Allocation{
		ID: s.ID, Namespace: s.Namespace, EvalID: s.EvalID, Name: s.Name, NodeID: s.NodeID, NodeName: s.NodeName,
		JobID: s.JobID, TaskGroup: s.TaskGroup, AllocatedResources: s.AllocatedResources,
		DesiredStatus: s.DesiredStatus, DesiredDescription: s.DesiredDescription,
		ClientStatus: s.ClientStatus, ClientDescription: s.ClientDescription, TaskStates: s.TaskStates,
		NextAllocation: s.NextAllocation, PreemptedByAllocation: s.PreemptedByAllocation,
		CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex, CreateTime: s.CreateTime, ModifyTime: s.ModifyTime,
	}
}

// listUnplaced returns the reasons why Nomad cannot place jobs. It reads the evaluations of each job that is not
// stopped and has no allocation.
func (c *Cache) listUnplaced(ctx context.Context, s *namespaceSync, jobs map[jobKey]Job,
	allocs map[jobKey][]*api.Allocation) (map[jobKey]string, error) {
	out := map[jobKey]string{}
	for k, j := range jobs {
		if j.Stopped || len(allocs[k]) > 0 {
			continue
		}
		evals, _, err := s.client.Jobs().Evaluations(j.ID, (&api.QueryOptions{Namespace: s.namespace}).WithContext(ctx))
		if err != nil {
			return nil, fmt.Errorf("read the evaluations of job %s: %w", j.ID, err)
		}
		var latest uint64
		for _, e := range evals {
			if m := e.FailedTGAllocs[translate.GroupName]; m != nil && e.ModifyIndex >= latest {
				latest, out[k] = e.ModifyIndex, translate.UnplacedReason(m)
			}
		}
	}
	return out, nil
}
