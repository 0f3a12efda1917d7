package pods

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// On each way out, a pod with a finalizer fails before it is removed.
func TestPodLeavesWithTerminalPhase(t *testing.T) {
	reconcile := func(r *fixture, pod *corev1.Pod) { r.mustReconcile(pod) }
	terminate := func(e allocs.Entry) func(*fixture, *corev1.Pod) {
		return func(r *fixture, pod *corev1.Pod) { r.must(r.ender.terminate(ctx, r.newPass(pod, e, true))) }
	}
	disrupt := func(reason, status string) func(*fixture, *corev1.Pod) {
		return func(r *fixture, pod *corev1.Pod) {
			r.must(r.ender.disrupt(ctx, r.newPass(pod, entry(status, nil), true), pass.Because(reason, "why")))
		}
	}
	withInit := func(p *corev1.Pod) { p.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "img"}} }
	for name, c := range map[string]struct {
		pod   func(*corev1.Pod)
		leave func(*fixture, *corev1.Pod)
	}{
		"no job and no statuses": {deleting(30), reconcile},
		"init container":         {combine(deleting(30), withInit), reconcile},
		"forced":                 {deleting(0), reconcile},
		"rejected": {deleting(30), func(r *fixture, pod *corev1.Pod) {
			r.must(0, r.status.ReportWaiting(ctx, r.unregistered(pod), pass.ReasonUnsupported, "why"))
			r.mustReconcile(pod)
		}},
		"no allocation": {deleting(30), terminate(allocs.Entry{Job: podJob()})},
		"allocation of a replaced job": {deleting(30), func(r *fixture, pod *corev1.Pod) {
			r.nomad.answer("GET job/"+jobID+"/allocations", http.StatusOK, `[{"CreateIndex":11,"ClientStatus":"failed"}]`)
			terminate(allocs.Entry{Job: podJob()})(r, pod)
		}},
		"never started": {deleting(30), terminate(entry(api.AllocClientStatusComplete, nil))},
		"evicted":       {deleting(30), disrupt(pass.ReasonEvicted, api.AllocClientStatusComplete)},
		"lost client":   {combine(deleting(30), withStatus), disrupt(pass.ReasonClientLost, api.AllocClientStatusLost)},
		"lost job":      {combine(deleting(30), withStatus), reconcile},
		"forced after Nomad has lost job and client": {combine(deleting(0), ranOnX), func(r *fixture, pod *corev1.Pod) {
			r.withClientX().forgotten = true
			r.mustReconcile(pod)
		}},
		"forced while the agent is unreachable": {combine(deleting(0), withStatus), func(r *fixture, pod *corev1.Pod) {
			r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return false }, r.clock))
			r.agentError = errors.New("unreachable")
			terminate(entry(api.AllocClientStatusRunning, tasks{"web": running(0, epoch)}))(r, pod)
			r.wantRequests("DELETE job/" + jobID)
			terminate(entry(api.AllocClientStatusComplete, tasks{"web": ended(143, epoch, epoch)}))(r, r.read(pod))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			c.leave(r, r.pod(c.pod))
			if all := r.patches(); !r.removed() || len(all) == 0 || !strings.Contains(all[len(all)-1], `"phase":"Failed"`) {
				t.Errorf("got the patches %s, want the phase Failed; removed: %t", all, r.removed())
			}
		})
	}
}

// A deletion changes no result, and does not end a pod that may still run.
func TestDeletionKeepsPhase(t *testing.T) {
	r := newFixture(t)
	r.mustReconcile(r.pod(combine(deleting(30), func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })))
	if !r.removed() || len(r.patches()) > 0 {
		t.Errorf("a finished pod got the patches %s; removed: %t", r.patches(), r.removed())
	}
	r = newFixture(t)
	r.withClientX().forgotten = true
	r.wantLost(r.pod(combine(deleting(30), ranOnX)), "without force", corev1.PodRunning, "")
}
