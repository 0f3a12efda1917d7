package clientmeta

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// Nomad replaces a failed allocation when the leader writes the cause. If that changed the cause, it would never end.
func TestCauseSurvivesItsOwnWrite(t *testing.T) {
	nomad := nomadtest.Start(t, "").Client
	job := api.NewSystemJob("job", "job", "global", 50).AddDatacenter("*").AddTaskGroup(
		api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "raw_exec").SetConfig("command", "${NOMAD_TASK_DIR}/none")))
	if _, _, err := nomad.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	var allocs []*api.AllocationListStub
	nextCause := func() string {
		had, f := len(allocs), Failures{}
		nomadtest.Eventually(t, time.Minute, "a new allocation fails", func() bool {
			allocs, _, _ = nomad.Jobs().Allocations("job", false, nil) // none after an error
			return len(allocs) > had && !slices.ContainsFunc(allocs, func(a *api.AllocationListStub) bool {
				return a.ClientStatus != api.AllocClientStatusFailed
			})
		})
		f.Set("job", allocs)
		return f["job"][allocs[0].NodeID]
	}
	first := nextCause()
	write := &api.NodeMetaApplyRequest{Meta: map[string]*string{string(readiness.Agent): &first}}
	if _, err := nomad.Nodes().Meta().Apply(write, nil); err != nil {
		t.Fatal(err)
	}
	if second := nextCause(); first == "" || second != first {
		t.Errorf("got the causes\n%s\n%s", first, second)
	}
}
