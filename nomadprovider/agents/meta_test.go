package agents

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func TestAgentThatCannotStart(t *testing.T) {
	nomad := nomadtest.Start(t, "").Client
	job := api.NewSystemJob(agentapi.Job, agentapi.Job, "global", 50).AddDatacenter("*").AddTaskGroup(
		api.NewTaskGroup("agent", 1).AddTask(api.NewTask("agent", "raw_exec").SetConfig("command", "/nonexistent")))
	if _, _, err := nomad.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	var allocs []*api.AllocationListStub
	nomadtest.Eventually(t, time.Minute, "the task fails", func() bool {
		allocs, _, _ = nomad.Jobs().Allocations(agentapi.Job, false, nil)
		return len(allocs) > 0 && allocs[0].ClientStatus == api.AllocClientStatusFailed
	})
	client := nomadclients.ClientInfo{ID: allocs[0].NodeID, Status: api.NodeStatusReady}
	w, s := &metaWriter{assigned: map[string]bool{client.ID: true}, failures: clientmeta.Failures{}}, &metaState{}
	w.failures.Set(agentapi.Job, allocs)
	if got := w.wanted(client, nil, s); len(got) > 0 {
		t.Errorf("at first: got %v, want no change", got)
	}
	s.downSince = s.downSince.Add(-agentPatience)
	if got := readiness.Agent.In(w.wanted(client, nil, s)); !strings.Contains(got, "/nonexistent") {
		t.Errorf("got the cause %q, want Nomad's event", got)
	}
}
