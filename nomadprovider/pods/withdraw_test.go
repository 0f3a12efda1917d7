package pods

import (
	"errors"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// newLostRace has a pod whose job Nomad has placed on another client than the other pod with its claim.
func newLostRace(t *testing.T) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	first, second := r.createWithClaim("first", false, false), r.createWithClaim("second", false, false)
	first.Status.ContainerStatuses = []corev1.ContainerStatus{{ContainerID: translate.ContainerID("first", "web")}}
	for uid, client := range map[types.UID]string{first.UID: "x", second.UID: "y"} {
		r.addJob(uid, "ns/"+string(uid))
		r.place(uid, client, "pending")
	}
	r.reloadLedger()
	return r, second
}

// reportStop marks a job as stopped in the cache, as its event does.
func (r *fixture) reportStop(uid types.UID) {
	e, _ := r.jobs.Get(uid)
	e.Job.Stopped = true
	e.Job.ModifyIndex++
	r.jobs.Registered(uid, e.Job)
}

func hasWithdrawal(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == pass.ConditionWithdrawn
	})
}

const stopSecond = "DELETE job/k8s-c1-second"

// A leader can end between the stop of a job and its purge.
func TestNewLeaderFinishesWithdrawal(t *testing.T) {
	for name, newLeader := range map[string]bool{"same leader, stale status": false, "new leader": true} {
		t.Run(name, func(t *testing.T) {
			r, pod := newLostRace(t)
			if !r.step(pod, stopSecond) {
				t.Fatal("the job is not stopped")
			}
			r.reportStop(pod.UID)
			if newLeader {
				r.marks.Forget(pod.UID)
				r.read(pod)
			}
			if r.step(pod, stopSecond+" purge") {
				t.Error("the job is purged while its allocation is active")
			}
			r.place(pod.UID, "y", "complete")
			purged := r.step(pod, stopSecond+" purge")
			if s := r.read(pod).Status; !purged || s.Phase != corev1.PodPending || s.Reason != "" {
				t.Errorf("purged: %t, phase %s, reason %s: %s", purged, s.Phase, s.Reason, s.Message)
			}
		})
	}
}

func TestNoWithdrawalWithoutRecord(t *testing.T) {
	r, pod := newLostRace(t)
	r.kube.PrependReactor("patch", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("unreachable")
	})
	r.waitForObjects(pod)
	for range 2 {
		if _, err := r.reconcile(ctx, pod.UID); err == nil || slices.Contains(r.nomad.take(), stopSecond) {
			t.Fatalf("the job is stopped although the status lacks the reason; got the error %v", err)
		}
	}
}

// The record of a withdrawal goes with its job. It does not excuse the stop of the next one.
func TestWithdrawalIsForOneJob(t *testing.T) {
	for name, stopped := range map[string]bool{"the next job waits": false, "somebody stops it": true} {
		r := newFixture(t)
		pod, e := r.pod(nil), allocs.Entry{Job: podJob(), Unplaced: "no room"}
		r.must(0, r.placer.withdraw(ctx, r.newPass(pod, e, true), pass.Because("RoomChanged", "why")))
		if !hasWithdrawal(r.read(pod)) {
			t.Fatalf("%s: the status lacks the withdrawal", name)
		}
		r.restart()
		e.Job.CreateIndex, e.Job.Stopped, e.Job.Admission = 200, stopped, dockerRecord
		r.jobs.Registered(pod.UID, e.Job)
		r.mustReconcile(pod)
		if got := r.read(pod); hasWithdrawal(got) || finished(got) != stopped {
			t.Errorf("%s: got the status %+v", name, got.Status)
		}
	}
}
