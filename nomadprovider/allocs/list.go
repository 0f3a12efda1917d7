package allocs

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const pageSize = 500

// listing is what Nomad has in a namespace. It has all changes up to the index, and some later ones.
type listing struct {
	index    uint64
	jobs     map[jobKey]Job
	allocs   map[jobKey][]*api.Allocation
	unplaced map[jobKey]*api.Evaluation
}

// currentIndex returns the index of Nomad's jobs.
func (s *namespaceSync) currentIndex(ctx context.Context) (uint64, error) {
	_, meta, err := s.client.Jobs().List((&api.QueryOptions{Namespace: s.namespace, PerPage: 1}).WithContext(ctx))
	if err != nil {
		return 0, fmt.Errorf("list Nomad's jobs in namespace %q: %w", s.namespace, err)
	}
	return meta.LastIndex, nil
}

// begin prepares for a new stream and its list.
func (c *Cache) begin(s *namespaceSync) {
	if s.begun = time.Now(); !s.older {
		s.before = c.versions(s)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.journal.Begin()
}

// list reloads the cache entries of one Nomad namespace. It returns the Raft index of the job list.
func (c *Cache) list(ctx context.Context, s *namespaceSync) (_ uint64, err error) {
	var l listing
	if l.jobs, l.index, err = c.listJobs(ctx, s, translate.JobIDPrefixes(c.cluster)...); err != nil {
		return 0, fmt.Errorf("list Nomad's jobs in namespace %q: %w", s.namespace, err)
	}
	if l.allocs, err = c.listAllocs(ctx, s); err != nil {
		return 0, fmt.Errorf("list Nomad's allocations in namespace %q: %w", s.namespace, err)
	}
	if l.unplaced, err = c.listUnplaced(ctx, s, l.jobs, l.allocs); err != nil {
		return 0, err
	}
	return l.index, c.merge(s, l)
}

// merge applies a list, and then once more the events that have arrived since [Cache.begin].
func (c *Cache) merge(s *namespaceSync, l listing) error {
	older := s.before.newerThan(l.index, l.jobs, l.allocs)
	if s.older = older && !s.older; s.older {
		return errOlder
	}
	if older {
		c.log.Warn("Nomad's jobs have gone back in time")
		if c.WentBack != nil {
			c.WentBack()
		}
	}
	c.applyAll(func() (all []change) {
		if older {
			s.index, all = 0, c.missingLocked(s, nil, math.MaxUint64, maps.Keys(c.jobs))
		} else {
			all = c.missingLocked(s, l.jobs, l.index+1, maps.Keys(c.jobs))
		}
		s.index, s.before = max(s.index, l.index), versions{}
		for k := range l.jobs {
			all = append(all, change{k, func(e *Entry) bool { return l.put(k, e) }})
		}
		return append(all, s.journal.End(l.index)...)
	})
	return nil
}

func (l *listing) put(k jobKey, e *Entry) (changed bool) {
	changed = e.putJob(l.jobs[k])
	for _, a := range l.allocs[k] {
		changed = e.putAlloc(a) || changed
	}
	if v := l.unplaced[k]; v != nil && !ofFormerJob(v, e.Job) {
		changed = e.setUnplaced(v.FailedTGAllocs[translate.GroupName], v.ModifyIndex) || changed
	}
	return changed
}

// missingLocked returns a [deletion] at the index for each cached job of some pods that is not in a list.
func (c *Cache) missingLocked(
	s *namespaceSync, jobs map[jobKey]Job, index uint64, pods iter.Seq[types.UID],
) (gone []change) {
	for uid := range pods {
		for ephemeral, e := range c.jobs[uid] {
			k := jobKey{uid, ephemeral}
			if _, listed := jobs[k]; !listed && e.Job.Namespace == s.namespace {
				gone = append(gone, deletion(k, index))
			}
		}
	}
	return gone
}

// listJobs returns the jobs with the ID prefixes in a namespace. It also returns the Raft index (the version of Nomad's
// state) at the start of the listing. The list can lack changes after that index.
func (c *Cache) listJobs(ctx context.Context, s *namespaceSync, prefixes ...string) (map[jobKey]Job, uint64, error) {
	out := map[jobKey]Job{}
	var index uint64
	for _, prefix := range prefixes {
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
					out[k] = Job{ID: j.ID, Name: j.Name, Namespace: s.namespace, Stopped: j.Stop, Admission: j.Meta[admission.Meta],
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
		Params:    map[string]string{"task_states": "true"},
	}).WithContext(ctx)
	out := map[jobKey][]*api.Allocation{}
	err := each(s.client, "/v1/allocations", q, func(stub *api.AllocationListStub) {
		if k, ok := c.key(stub.JobID); ok {
			out[k] = append(out[k], fromStub(stub))
		}
	})
	return out, err
}

// each reads a whole list with one request, and decodes one item at a time. Do not use pages for allocations or
// evaluations: with indexes of different lengths, Nomad 1.6.3 can return the same page and token without end.
func each[T any](client *api.Client, path string, q *api.QueryOptions, f func(*T)) error {
	body, err := client.Raw().Response(path, q)
	if err != nil {
		return err
	}
	defer body.Close()
	list := json.NewDecoder(body)
	if opening, err := list.Token(); err != nil || opening == nil { // null is an empty list
		return err
	}
	for list.More() {
		var item T
		if err := list.Decode(&item); err != nil {
			return err
		}
		f(&item)
	}
	_, err = list.Token() // fails if the list is cut off
	return err
}

// ReadNetwork adds the network status to an allocation in the cache. Nomad's list omits it, and its events have it.
// Afterwards, the status is not nil, even if the allocation has no network.
func (c *Cache) ReadNetwork(ctx context.Context, a *api.Allocation) error {
	full, _, err := c.client.Allocations().Info(a.ID, (&api.QueryOptions{Namespace: a.Namespace}).WithContext(ctx))
	if connect.NotFound(err) {
		full = new(*a) // garbage-collected since the list
	} else if err != nil {
		return fmt.Errorf("read allocation %s: %w", a.ID, err)
	}
	full.NetworkStatus = cmp.Or(full.NetworkStatus, &api.AllocNetworkStatus{})
	k, _ := c.key(a.JobID)
	c.apply(change{k, func(e *Entry) bool { return e.putAlloc(trimmed(full)) }})
	return nil
}

func fromStub(s *api.AllocationListStub) *api.Allocation {
	return &api.Allocation{
		ID: s.ID, Namespace: s.Namespace, EvalID: s.EvalID, Name: s.Name, NodeID: s.NodeID, NodeName: s.NodeName,
		JobID: s.JobID, TaskGroup: s.TaskGroup,
		DesiredStatus: s.DesiredStatus, DesiredDescription: s.DesiredDescription,
		ClientStatus: s.ClientStatus, ClientDescription: s.ClientDescription, TaskStates: s.TaskStates,
		NextAllocation: s.NextAllocation, PreemptedByAllocation: s.PreemptedByAllocation,
		CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex, CreateTime: s.CreateTime, ModifyTime: s.ModifyTime,
	}
}

// listUnplaced returns the reasons why Nomad cannot place the jobs that are not stopped and have no allocation.
func (c *Cache) listUnplaced(ctx context.Context, s *namespaceSync, jobs map[jobKey]Job,
	allocs map[jobKey][]*api.Allocation) (map[jobKey]*api.Evaluation, error) {
	out, latest := map[jobKey]*api.Evaluation{}, map[jobKey]uint64{}
	for k, j := range jobs {
		if !j.Stopped && len(allocs[k]) == 0 {
			latest[k] = j.CreateIndex
		}
	}
	if len(latest) == 0 {
		return out, nil
	}
	q := (&api.QueryOptions{Namespace: s.namespace, Filter: "FailedTGAllocs is not empty"}).WithContext(ctx)
	err := each(s.client, "/v1/evaluations", q, func(e *api.Evaluation) {
		k, _ := c.key(e.JobID)
		index, unplaced := latest[k]
		m := e.FailedTGAllocs[translate.GroupName]
		if m != nil && unplaced && e.ModifyIndex >= index && !ofFormerJob(e, jobs[k]) {
			latest[k], out[k] = e.ModifyIndex, e
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list Nomad's evaluations in namespace %q: %w", s.namespace, err)
	}
	return out, nil
}
