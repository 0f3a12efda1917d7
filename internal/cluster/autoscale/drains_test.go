package autoscale

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The Autoscaler's drain has no deadline, and can begin while a job ends.
func TestEndIdleDrain(t *testing.T) {
	agent := nomadtest.Start(t, `client { cpu_total_compute = 4000 }`)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(job *api.Job) *api.AllocationListStub {
		task := api.NewTask("idle", translate.DriverMock).SetConfig("run_for", "1h").SetConfig("kill_after", "3s")
		return agent.Run(t, job.AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("group", 1).AddTask(task)))
	}
	system := run(api.NewSystemJob("agent", "agent", "global", 50))
	batch := run(api.NewBatchJob("work", "work", "global", 50))
	keeper := run(api.NewServiceJob("keeper", "keeper", "global", 50))
	client := keeper.NodeID
	awaitEnd := func(alloc *api.AllocationListStub) {
		nomadtest.Eventually(t, time.Minute, alloc.JobID+" has ended", func() bool {
			a, _, err := agent.Client.Allocations().Info(alloc.ID, nil)
			return err == nil && a.ClientTerminalStatus()
		})
	}
	// pass returns the drain after a call.
	pass := func() *api.DrainStrategy {
		must(endIdleDrain(t.Context(), agent.Client, client))
		node, _, err := agent.Client.Nodes().Info(client, nil)
		must(err)
		return node.DrainStrategy
	}
	drain := func(spec *api.DrainSpec) {
		_, err := agent.Client.Nodes().UpdateDrain(client, spec, false, nil)
		must(err)
	}
	purge := func(alloc *api.AllocationListStub) {
		_, _, err := agent.Client.Jobs().Deregister(alloc.JobID, true, nil)
		must(err)
	}

	if d := pass(); d != nil {
		t.Fatalf("a drain has begun: %+v", d)
	}
	purge(keeper)
	drain(&api.DrainSpec{IgnoreSystemJobs: true})
	awaitEnd(keeper)
	if d := pass(); d == nil || d.Deadline != 0 {
		t.Fatalf("the drain no longer waits for the batch job without a deadline: %+v", d)
	}

	drain(nil)
	purge(batch)
	drain(&api.DrainSpec{})
	nomadtest.Eventually(t, time.Minute, "the drain has ended", func() bool { return pass() == nil })
	awaitEnd(system) // the Autoscaler waits for this, too
}
