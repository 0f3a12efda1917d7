package allocs

import (
	"errors"
	"slices"

	"github.com/hashicorp/nomad/api"
)

// The cache keeps the newest version of everything. That is wrong after a restore of a snapshot, and with new servers.
// So each list is compared with what the cache had before the request.

// errOlder ends the first list that is older than the cache. Nomad can send an event just before it commits the change,
// so only a second list counts that is older than the same versions.
var errOlder = errors.New("the list of Nomad's jobs is older than its events")

// versions has the indexes of what the cache has of one namespace.
type versions struct {
	// index is the highest one of a list of jobs, or of a job's event.
	index  uint64
	jobs   map[jobKey]uint64
	allocs map[string]uint64
	// live has the allocations that Nomad's garbage collection cannot have taken.
	live map[jobKey][]string
}

func (c *Cache) versions(s *namespaceSync) versions {
	c.mu.RLock()
	defer c.mu.RUnlock()
	v := versions{s.index, map[jobKey]uint64{}, map[string]uint64{}, map[jobKey][]string{}}
	for uid, jobs := range c.jobs {
		for ephemeral, e := range jobs {
			if e.Job.Namespace != s.namespace {
				continue
			}
			k := jobKey{uid, ephemeral}
			v.jobs[k] = e.Job.ModifyIndex
			for _, a := range e.Allocs {
				v.allocs[a.ID] = a.ModifyIndex
				if !a.ClientTerminalStatus() && !a.ServerTerminalStatus() {
					v.live[k] = append(v.live[k], a.ID)
				}
			}
		}
	}
	return v
}

// newerThan reports whether a later list lacks one of the changes. index is that of the list of jobs.
func (v versions) newerThan(index uint64, jobs map[jobKey]Job, allocs map[jobKey][]*api.Allocation) bool {
	if index < v.index {
		return true
	}
	for k, j := range jobs {
		if j.ModifyIndex < v.jobs[k] {
			return true
		}
		for _, id := range v.live[k] {
			if !slices.ContainsFunc(allocs[k], func(a *api.Allocation) bool { return a.ID == id }) {
				return true
			}
		}
		for _, a := range allocs[k] {
			if a.ModifyIndex < v.allocs[a.ID] {
				return true
			}
		}
	}
	return false
}
