package pods

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/cleanup"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// newMissedEnd has a stopped job with a reservation. The agent has seen its container end, and Nomad has not.
func newMissedEnd(t *testing.T) *fixture {
	r := newFixture(t)
	r.behind = true
	r.nomad.vars["nomad/jobs/k8s-volumes-c1/client/u"] = api.VariableItems{
		"holder": `{"uid": "u", "client": "client", "allocation": "a1", "uses": [{"kind": "nomadCSI"}]}`,
	}
	r.reloadLedger()
	r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return true }, r.clock))
	r.nomad.answer("GET jobs", http.StatusOK, `[{"ID": "`+jobID+`", "Name": "ns/p", "Stop": true}]`)
	r.nomad.answer("GET job/"+jobID+"/allocations", http.StatusOK, `[{"ID": "a1", "NodeID": "client",
		"ClientStatus": "pending", "DesiredStatus": "stop", "TaskStates": {"web": {"State": "pending"}}}]`)
	r.runs["web-a1"] = history(0)
	return r
}

// followCollection lets the agent forget the container once the directory of its allocation is deleted.
func (r *fixture) followCollection() {
	r.nomad.mu.Lock()
	defer r.nomad.mu.Unlock()
	if len(r.nomad.collected) > 0 {
		clear(r.runs)
	}
}

// wantCleanUp gives the controller an hour to purge the job of the deleted pod.
func (r *fixture) wantCleanUp() {
	r.t.Helper()
	r.nomad.take()
	for range time.Hour / cleanup.Interval {
		r.clock.Step(cleanup.Interval)
		r.followCollection()
		r.cleaner.CheckLeftovers(ctx)
		r.must(r.reconcile(ctx, "u"))
		if slices.Contains(r.nomad.take(), "DELETE job/"+jobID+" purge") {
			return
		}
	}
	_, held := r.Ledger.Get("u")
	r.t.Errorf("an hour after the pod's removal, its job is not purged; its claim is reserved: %t", held)
}

// Only the agent's records show that the pod has ended, so they must outlast the pod.
func TestMissedEndOfPodEvictedForDisk(t *testing.T) {
	for _, reason := range []string{pass.ReasonClientLost, pass.ReasonEvicted} {
		t.Run(reason, func(t *testing.T) {
			r := newMissedEnd(t)
			pod, e := r.pod(deleting(30)), entry("pending", tasks{"web": crashed(255, 1, epoch, epoch)})
			e.Job.Stopped, e.Allocs[0].DesiredStatus = true, api.AllocDesiredStatusStop
			for range 3 {
				r.must(r.ender.disrupt(ctx, r.newPass(r.read(pod), e, true), pass.Because(reason, "why")))
				r.clock.Step(time.Minute)
			}
			if !r.removed() {
				t.Fatal("the pod is not removed")
			}
			r.must(0, r.pods.informers[0].GetIndexer().Delete(pod))
			r.podDeleted(pod)
			r.wantCleanUp()
		})
	}
}

// The records that allow the purge go with the allocation's directory. So that must stay until the job is gone.
func TestInterruptedPurgeAfterMissedEnd(t *testing.T) {
	const purge = "DELETE job/" + jobID + " purge"
	r := newMissedEnd(t)
	r.cleaner.ExpectNoJob("u", "default")
	r.nomad.answer(purge, http.StatusInternalServerError, "No cluster leader")
	r.clock.Step(cleanup.Interval)
	r.cleaner.CheckLeftovers(ctx)
	r.nomad.answer(purge, http.StatusOK, "{}")
	r.wantCleanUp()
}

// A client that learns late of the job's stop restarts the container that the controller kills. So a record without a
// running container is an end only if the agent allows no further start.
func TestDisruptedPodStaysBetweenTwoRuns(t *testing.T) {
	r := newFixture(t)
	r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return true }, r.clock))
	pod, e := r.pod(deleting(30)), entry("running", tasks{"web": running(0, epoch)})
	e.Job.Stopped, e.Allocs[0].DesiredStatus = true, api.AllocDesiredStatusStop
	for _, codes := range [][]int32{{stillRuns}, {stillRuns}, {137}} {
		r.runs["web-a1"] = history(codes...)
		r.must(r.ender.disrupt(ctx, r.newPass(r.read(pod), e, true), pass.Because(pass.ReasonDrained, "drained")))
		r.clock.Step(time.Minute)
	}
	blocked := slices.ContainsFunc(r.sent, func(s string) bool {
		return strings.HasPrefix(s, "block a1") || strings.HasPrefix(s, "stop a1")
	})
	if r.removed() || !blocked {
		t.Errorf("the pod is removed: %t; the agent got %q, and Nomad %q", r.removed(), r.sent, r.nomad.take())
	}
}
