package pods

import (
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
)

func TestSilentAllocation(t *testing.T) {
	const allAttempts = 14 // in an hour
	for name, c := range map[string]struct {
		change           func(*fixture)
		missing, deleted bool
		containerID      string // in the status
		want             int
	}{
		"a waiting pod":               {want: allAttempts},
		"a deleted pod":               {missing: true, deleted: true, want: allAttempts},
		"a pod that may return":       {missing: true},
		"a container has run":         {change: func(r *fixture) { r.runs["web-u"] = history(0) }},
		"a deleted pod's stray":       {missing: true, deleted: true, change: func(r *fixture) { r.podRuns = true }},
		"Nomad has gone back in time": {containerID: "nomad://u/web"},
		"no agent": {change: func(r *fixture) {
			r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return false }, r.clock))
		}},
		"the cache lags": {change: func(r *fixture) {
			r.nomad.answer("GET allocation/u", http.StatusOK, `{"ID": "u", "ClientStatus": "complete"}`)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r, pod := newSilent(t)
			pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "web", ContainerID: c.containerID}}
			if c.change != nil {
				c.change(r)
			}
			if c.deleted {
				r.podDeleted(pod)
			}
			if c.missing {
				pod = nil
			}
			entry, _ := r.jobs.Get("u")
			for range 360 {
				r.cleaner.BreakSilence(ctx, "u", pod, entry)
				r.clock.Step(10 * time.Second)
			}
			if got := len(r.nomad.collected); got != c.want {
				t.Errorf("got %d attempts to delete the allocation, want %d", got, c.want)
			}
		})
	}
}

func newSilent(t *testing.T) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	r.behind = true
	pod := r.createWithClaim("u", false, false)
	if !r.step(pod, "PUT jobs") {
		t.Fatal("the pod has no job")
	}
	r.withClients(readyClient("x", "x"))
	r.place("u", "x", "pending")
	r.nomad.answer("GET allocation/u", http.StatusOK, `{"ID": "u", "ClientStatus": "pending"}`)
	return r, pod.DeepCopy()
}
