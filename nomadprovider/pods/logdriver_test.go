package pods

import (
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// A pod has got its job before the leader knew any agent. With an earlier agent, it gets another job, but only once.
func TestJobIsReplacedForEarlierAgent(t *testing.T) {
	for agent, want := range map[int]bool{0: false, agentversion.LocalLogs - 1: true, agentversion.LocalLogs: false} {
		r := newFixture(t)
		pod, e := r.pod(nil), allocs.Entry{Job: podJob(), Unplaced: "filtered", Failure: &api.AllocationMetric{
			ConstraintFiltered: map[string]int{"${meta.nomad_kubelet_agent} version >= 9": 1},
		}}
		p := r.newPass(pod, e, true)
		p.Profile.Agent = agent
		r.must(0, r.placer.withdrawIfRoom(ctx, p))
		if got := hasWithdrawal(r.read(pod)); got != want {
			t.Errorf("agent %d: the job is withdrawn: %t", agent, got)
		}
		e.Job.CreateIndex++
		p = r.newPass(pod, e, true)
		if p.Profile.Agent = agent; p.NeedsEarlierLogDriver() {
			t.Errorf("agent %d: the next job is withdrawn", agent)
		}
	}
}
