package pods

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/cleanup"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// After a frozen server, an allocation that has ended can be "pending" again. A test cannot time that.
func TestPurgeAfterAnOutdatedReport(t *testing.T) {
	r, connected := newFixture(t), true
	r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return connected }, r.clock))
	r.nomad.answer("GET jobs", http.StatusOK, `[{"ID": "`+jobID+`", "Stop": true}]`)
	r.nomad.answer("GET job/"+jobID+"/allocations", http.StatusOK, `[{"ID": "a1", "NodeID": "client",
		"ClientStatus": "pending", "DesiredStatus": "stop", "TaskStates": {"web": {"State": "pending"}}}]`)
	r.cleaner.ExpectNoJob("u", "default")
	check := func(when string, want bool) {
		t.Helper()
		r.clock.Step(cleanup.Interval)
		r.cleaner.CheckLeftovers(t.Context())
		if got := r.nomad.take(); slices.Contains(got, "DELETE job/"+jobID+" purge") != want {
			t.Errorf("%s: got the requests %q, want a purge: %t", when, got, want)
		}
	}
	check("without a record", false)
	r.runs["web-a1"] = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch}}
	check("while the container runs", false)
	r.setRun(epoch, epoch.Add(time.Second), "", time.Time{})
	connected = false
	check("without the agent", false)
	connected = true
	check("after the container's end", true)
}

// The same fault does not leave a pod Terminating.
func TestRemovalAfterAnOutdatedReport(t *testing.T) {
	for _, code := range []int32{stillRuns, 0} {
		r := newFixture(t)
		r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return true }, r.clock))
		pod, e := r.pod(deleting(30)), entry("running", tasks{"web": running(0, epoch)})
		e.Job.Stopped, e.Allocs[0].DesiredStatus = true, api.AllocDesiredStatusStop
		r.runs["web-a1"] = history(code)
		for _, want := range []bool{false, false, code == 0} {
			r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
			if r.removed() != want {
				t.Errorf("code %d, after %s: want a removal: %t", code, r.clock.Since(epoch), want)
			}
			r.clock.Step(time.Minute)
		}
	}
}

// A client that returns stops its evicted pods. If it restarts before a server has its report, it never sends one.
func TestEvictedPodWithoutLastReport(t *testing.T) {
	for _, code := range []int32{stillRuns, 0} {
		r := newFixture(t)
		r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return true }, r.clock))
		pod, e := r.pod(deleting(30)), entry("pending", tasks{"web": crashed(255, 1, epoch, epoch)})
		e.Job.Stopped, e.Allocs[0].DesiredStatus = true, api.AllocDesiredStatusStop
		r.runs["web-a1"] = history(code)
		for _, want := range []bool{false, false, code == 0} {
			r.must(r.ender.disrupt(ctx, r.newPass(r.read(pod), e, true), pass.Because(pass.ReasonClientLost, "lost")))
			if r.removed() != want {
				t.Errorf("code %d, after %s: want a removal: %t", code, r.clock.Since(epoch), want)
			}
			r.clock.Step(time.Minute)
		}
	}
}
