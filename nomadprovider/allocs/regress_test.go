package allocs

import (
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
