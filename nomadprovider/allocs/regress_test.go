package allocs

import (
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// After a restore, Nomad's index goes on where it was. So only the versions of single objects can tell.
func TestOlderObjectsReplaceNewerOnes(t *testing.T) {
	n := newNomad(t)
	n.jobs = []*api.JobListStub{jobStub(id("u"), 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id("u"), "a", 50, "complete")}
	n.allocs[0].ModifyIndex = 90
	v := watch(t, n)
	n.change(func() { n.index, n.allocs[0] = 200, allocStub(id("u"), "a", 50, "running") })
	n.reconnect()
	v.eventually("the cache has the restored allocation", func() bool {
		e, _ := v.Get("u")
		return len(e.Allocs) == 1 && e.Allocs[0].ClientStatus == "running"
	})
}

// The snapshot has the job, but not its allocation. The restored Nomad places the job again before the second list.
func TestRestoreWithANewAllocation(t *testing.T) {
	n := newNomad(t)
	n.jobs = []*api.JobListStub{jobStub(id("u"), 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id("u"), "a1", 50, "running")}
	v := watch(t, n)
	n.change(func() {
		n.index, n.jobs[0].ModifyIndex, n.allocs[0] = 200, 200, allocStub(id("u"), "a2", 200, "pending")
	})
	n.reconnect()
	has := func(id string) bool {
		e, _ := v.Get("u")
		return slices.ContainsFunc(e.Allocs, func(a *api.Allocation) bool { return a.ID == id })
	}
	v.eventually("the cache has the new allocation", func() bool { return has("a2") })
	if has("a1") {
		t.Error("the cache keeps a running allocation that Nomad lacks, and that no event will ever end")
	}
}
