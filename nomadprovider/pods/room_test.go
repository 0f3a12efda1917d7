package pods

import (
	"net/http"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// Nomad can commit a registration that has failed. The next try, after the hold, then finds that job.
func TestJobOfEarlierTryStopsAvoiding(t *testing.T) {
	r := newFixture(t)
	r.placer.room = room.New(room.Options{})
	pod, s := r.pod(nil), r.placer
	r.nomad.answer("PUT jobs", http.StatusInternalServerError, api.RegisterEnforceIndexErrPrefix)
	r.must(r.starter.start(ctx, r.unregistered(pod)))
	failure := &api.AllocationMetric{ConstraintFiltered: map[string]int{"${node.unique.id} not client": 1}}
	if _, outdated := s.compare(pod, allocs.Entry{Job: podJob(), Failure: failure}); !outdated {
		t.Error("the job avoids its client forever")
	}
}

// An informer forgets a pod before it calls the handler. A pass in between must not take the job for an orphan, which
// neither keeps its room nor gets the pod's hooks.
func TestDeletionAwaitsItsHandler(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.podAdded(pod)
	r.addJob(pod.UID, "ns/gone")
	r.must(0, r.pods.informers[0].GetIndexer().Delete(pod))
	r.must(r.reconcile(ctx, pod.UID))
	r.wantRequests()
	r.podDeleted(pod)
	if r.must(r.reconcile(ctx, pod.UID)); len(r.nomad.take()) == 0 {
		t.Error("the job of the deleted pod goes on")
	}
}
