package pods

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// taken returns the pods that the workers would get while none of them ends a pass.
func (r *fixture) taken() (got types.UID) {
	for r.queue.Len() > 0 {
		uid, _ := r.queue.Get()
		got += uid
	}
	return got
}

func (r *fixture) queuePods(namespace string, phase corev1.PodPhase, uids string) {
	for _, uid := range uids {
		pod := &corev1.Pod{Status: corev1.PodStatus{Phase: phase}}
		pod.Namespace, pod.Name, pod.UID = namespace, string(uid), types.UID(uid)
		r.cachePod(pod)
		r.queue.Add(pod.UID)
	}
}

func TestUrgentPodsTakeTurnsWithOthers(t *testing.T) {
	r := newFixture(t)
	r.workers = 10
	r.restart()
	r.queuePods("ns", corev1.PodRunning, "abcd")
	r.queuePods("ns", corev1.PodPending, "XY")
	if got := r.taken(); got != "XaYbcd" {
		t.Errorf("got the order %s", got)
	}
}

func TestNamespaceLeavesWorkersToOthers(t *testing.T) {
	r := newFixture(t)
	r.workers = 5
	r.restart()
	r.queuePods("flood", corev1.PodRunning, "abcdef")
	r.jobs.Registered("g", allocs.Job{ID: "g", Name: "flood/deleted"})
	r.queue.Add("g")
	r.queuePods("shop", corev1.PodRunning, "X")
	if got := r.taken(); got != "aXbcd" {
		t.Errorf("the workers got %s", got)
	}
}

func TestNamespaceLeavesEvaluationsToOthers(t *testing.T) {
	l, allowed := newEvaluationLimiter(), 0
	for range 100 * evaluationRate {
		if l.allow("flood", epoch) {
			allowed++
		}
	}
	if allowed != 5*evaluationRate || !l.allow("shop", epoch) {
		t.Errorf("one namespace got %d evaluations, and maybe another none", allowed)
	}
}

func TestPodWithTooManyMissingObjectsWaits(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		for i := range 3000 {
			p.Spec.ImagePullSecrets = append(p.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: fmt.Sprint("s", i)})
		}
	})
	if r.must(r.starter.start(ctx, r.unregistered(pod))) == 0 {
		t.Error("the pod gets no further pass")
	}
	r.wantRequests()
	if status := r.read(pod).Status; !strings.Contains(status.String(), "limit of 2000") {
		t.Errorf("got %s", &status)
	}
}
