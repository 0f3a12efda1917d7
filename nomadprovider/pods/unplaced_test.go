package pods

import (
	"net/http"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

func TestUnplacedJobIsEvaluatedOnATimer(t *testing.T) {
	const evaluate = "PUT job/" + jobID + "/evaluate"
	r := newFixture(t)
	r.nomad.answer(evaluate, http.StatusOK, "{}")
	pod, unplaced := r.pod(nil), allocs.Entry{Job: podJob(), Unplaced: "missing drivers"}
	step := func(e allocs.Entry) { r.clock.Step(r.must(r.placer.evaluateAgain(ctx, r.newPass(pod, e, true)))) }
	step(unplaced)
	r.wantRequests()
	step(unplaced)
	r.wantRequests(evaluate)
	if got := r.clock.Since(epoch); got != 2*evaluationInterval {
		t.Errorf("two waits took %s", got)
	}

	// Nomad could run these jobs a second time.
	ended := entry("complete", nil)
	ended.Unplaced, unplaced.Job.Stopped = unplaced.Unplaced, true
	step(ended)
	step(unplaced)
	r.wantRequests()
}

// The client of the volume's last user can unmount it after the evaluation of the next job.
func TestJobWithClaimedVolumeIsEvaluatedSoon(t *testing.T) {
	const evaluate = "PUT job/" + jobID + "/evaluate"
	r := newFixture(t)
	r.nomad.answer(evaluate, http.StatusOK, "{}")
	pod, unplaced := r.pod(nil), allocs.Entry{
		Job: podJob(), Unplaced: `1 clients filtered by constraint "CSI volume a has exhausted its available writer claims"`,
	}
	for range 2 {
		r.clock.Step(r.must(r.placer.evaluateAgain(ctx, r.newPass(pod, unplaced, true))))
	}
	r.wantRequests(evaluate)
	if got := r.clock.Since(epoch); got > time.Minute {
		t.Errorf("two waits took %s", got)
	}
}

func TestSecondJobWithoutVerdictIsEvaluatedSoon(t *testing.T) {
	const evaluate = "PUT job/" + jobID + "/evaluate"
	r := newFixture(t)
	r.nomad.answer(evaluate, http.StatusOK, "{}")
	pod := r.pod(nil)
	r.marks.Update(pod.UID, func(m *pass.Marks) { m.Withdrawal.Job = 1 })
	for range 2 {
		r.must(r.placer.evaluateAgain(ctx, r.newPass(pod, allocs.Entry{Job: podJob()}, true)))
		r.clock.Step(evaluationPause)
	}
	r.wantRequests(evaluate)
}
