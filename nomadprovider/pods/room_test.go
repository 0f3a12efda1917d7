package pods

import (
	"net/http"
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Each hold replaces the jobs of the waiting pods. A leader can end between the stop of such a job and its purge.
func TestNewLeaderFinishesWithdrawal(t *testing.T) {
	for name, newLeader := range map[string]bool{"new leader": true, "stopped by somebody": false} {
		r := newFixture(t)
		pod := r.pod(func(p *corev1.Pod) {
			p.Status.Conditions = []corev1.PodCondition{{Type: translate.ConditionPlaced, Status: corev1.ConditionFalse}}
		})
		if !newLeader {
			r.marks.update(pod.UID, func(m *pass.Marks) { m.Registered = epoch })
		}
		j := podJob()
		j.Stopped, j.Admission = true, dockerRecord
		r.jobs.Registered(pod.UID, j)
		r.mustReconcile(pod)
		phase, purged := r.read(pod).Status.Phase, slices.Contains(r.nomad.take(), "DELETE job/"+jobID+" purge")
		if (phase == corev1.PodPending) != newLeader || purged != newLeader {
			t.Errorf("%s: the pod is %s, and its job is purged: %t", name, phase, purged)
		}
	}
}

// Nomad can commit a registration that has failed. The next try, after the hold, then finds that job.
func TestJobOfEarlierTryStopsAvoiding(t *testing.T) {
	r := newFixture(t)
	r.Room = room.New(room.Options{})
	pod, s := r.pod(nil), sharing{r.Controller}
	r.nomad.answer("PUT jobs", http.StatusInternalServerError, api.RegisterEnforceIndexErrPrefix)
	r.must(r.start(ctx, r.unregistered(pod)))
	failure := &api.AllocationMetric{ConstraintFiltered: map[string]int{"${node.unique.id} not client": 1}}
	if _, outdated := s.compare(pod, allocs.Entry{Job: podJob(), Failure: failure}); !outdated {
		t.Error("the job avoids its client forever")
	}
}
