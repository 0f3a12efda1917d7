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
