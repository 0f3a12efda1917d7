package pods

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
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
	r.failPatches(false)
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

// placeTask is [fixture.place] with the state of the task "web".
func (r *fixture) placeTask(uid types.UID, client, status, desired string, web *api.TaskState) {
	r.t.Helper()
	r.nomad.index++
	index := 30 + r.nomad.index
	r.nomad.send(api.TopicAllocation, string(uid), index, map[string]any{
		"ID": uid, "JobID": translate.JobID("c1", uid), "CreateIndex": 22, "ModifyIndex": index, "NodeID": client,
		"ClientStatus": status, "DesiredStatus": desired, "NetworkStatus": map[string]any{"Address": "10.0.0.1"},
		"TaskStates": tasks{"web": web},
	})
	r.waitUntil("the allocation is cached", func() bool {
		e, _ := r.jobs.Get(uid)
		return len(e.Allocs) > 0 && e.Allocs[0].ModifyIndex == index
	})
}

// tryPass runs a pass, and returns its requests to Nomad. If they stop the job, the cache shows that.
func (r *fixture) tryPass(pod *corev1.Pod) []string {
	r.waitForObjects(pod)
	r.nomad.take()
	_, err := r.reconcile(ctx, pod.UID)
	requests := r.nomad.take()
	r.t.Logf("requests %q, error %v", requests, err)
	if slices.Contains(requests, "DELETE job/"+translate.JobID("c1", pod.UID)) {
		r.reportStop(pod.UID)
	}
	return requests
}

// failPatches makes status patches fail while *on is true. With applied, only their answer is lost.
func (r *fixture) failPatches(applied bool) (on *bool) {
	on = new(true)
	r.kube.PrependReactor("patch", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
		if *on && applied {
			_, _, _ = clienttesting.ObjectReaction(r.kube.Tracker())(a)
		}
		return *on, nil, errors.New("timeout")
	})
	return on
}

func (r *fixture) wantPending(pod *corev1.Pod) {
	r.t.Helper()
	if s := r.read(pod).Status; s.Phase == corev1.PodFailed || s.Reason != "" {
		r.t.Errorf("the pod ends: phase %s, reason %s: %s", s.Phase, s.Reason, s.Message)
	}
}

func newHeldVM(t *testing.T) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("nomad-vm") })
	r.addJob(pod.UID, "ns/p")
	r.runs["web-u"] = agentapi.Run{Run: podruns.Run{Sleeper: "1", MachineType: "pc-i440fx-7.2"}}
	r.placeTask(pod.UID, "x", "running", "run", running(0, epoch))
	return r, pod
}

// The stop ends the waiting qemu. Without the agent's record, that exit must not count as a run of the VM.
func TestHeldVMIsReplacedWithoutRecord(t *testing.T) {
	for name, unreported := range map[string]bool{"the record is gone": false, "the agent is away": true} {
		t.Run(name, func(t *testing.T) {
			r, pod := newHeldVM(t)
			if !slices.Contains(r.tryPass(pod), "DELETE job/"+jobID) {
				t.Fatal("the job is not stopped")
			}
			clear(r.runs)
			r.unreported = unreported
			r.placeTask(pod.UID, "x", "complete", "stop", ended(137, epoch, epoch.Add(second)))
			for range 3 {
				if slices.Contains(r.tryPass(r.read(pod)), "DELETE job/"+jobID+" purge") {
					return
				}
				r.clock.Step(time.Minute)
			}
			t.Error("the job is not replaced")
			r.wantPending(pod)
		})
	}
}

// A leader of an earlier release writes no condition. The agent's record says why it has stopped the job.
func TestHeldVMOfEarlierRelease(t *testing.T) {
	r, pod := newHeldVM(t)
	r.reportStop(pod.UID)
	r.tryPass(pod)
	r.wantPending(pod)
}

// newResized has a pod that was resized while Nomad cannot place its job.
func newResized(t *testing.T, change func(*corev1.Pod)) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	pod := r.pod(change)
	r.waitForObjects(pod)
	r.tryPass(pod)
	pod = r.read(pod).DeepCopy()
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
	if _, err := r.kube.CoreV1().Pods("ns").Update(ctx, pod, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	r.nomad.send(api.TopicEvaluation, "e", 25, map[string]any{
		"ID": "e", "JobID": jobID, "Namespace": "default", "Status": "complete", "CreateIndex": 21, "ModifyIndex": 25,
		"JobModifyIndex": 20,
		"FailedTGAllocs": map[string]any{translate.GroupName: api.AllocationMetric{NodesEvaluated: 1, NodesExhausted: 1}},
	})
	r.waitUntil("the reason is cached", func() bool { e, _ := r.jobs.Get(pod.UID); return e.Unplaced != "" })
	return r, r.read(pod)
}

// A slow API server stores the withdrawal, but its answer is lost and its watch is late.
func TestLostAnswerToWithdrawal(t *testing.T) {
	r, pod := newResized(t, nil)
	failing := r.failPatches(true)
	r.tryPass(pod)
	*failing = false
	r.placeTask(pod.UID, "x", "pending", "run", &api.TaskState{State: "pending"})
	r.tryPass(pod) // with the old status
	if len(r.sent) == 0 {
		return // without its files, the container cannot start
	}
	if slices.Contains(r.tryPass(r.read(pod)), "DELETE job/"+jobID) {
		t.Error("the job has got its files, and is then stopped")
	}
	r.runs["web-u"] = agentapi.Run{Image: "sha256:1", Run: podruns.Run{ID: "1", Started: epoch}}
	r.placeTask(pod.UID, "x", "running", "stop", running(0, epoch))
	r.tryPass(r.read(pod))
	r.wantPending(pod)
}

// The pass writes two patches against the same cached status. The first deletes the withdrawal of the previous job.
func TestSecondWithdrawalIsComplete(t *testing.T) {
	r, pod := newResized(t, func(p *corev1.Pod) {
		p.Status.Conditions = []corev1.PodCondition{{
			Type: pass.ConditionWithdrawn, Status: corev1.ConditionTrue, Reason: "Resized", Message: "Nomad job with create index 9: x",
		}}
	})
	r.tryPass(pod)
	all := r.read(pod).Status.Conditions
	i := slices.IndexFunc(all, func(c corev1.PodCondition) bool { return c.Type == pass.ConditionWithdrawn })
	if i < 0 || all[i].Status != corev1.ConditionTrue || all[i].Reason != "Resized" {
		t.Errorf("got condition %d of %+v", i, all)
	}
}

// newMovedVM has a placed VM whose root volume no longer has the address that the VM was admitted with.
func newMovedVM(t *testing.T, conditions ...corev1.PodCondition) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.RuntimeClassName, p.Status.Conditions = new("nomad-vm"), conditions
		p.Annotations = map[string]string{translate.Domain + "/vm-address": "keep", translate.AnnotationVMRootVolume: "data"}
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
		}}}
	})
	pv, _ := r.kube.CoreV1().PersistentVolumes().Get(ctx, "pv", metav1.GetOptions{})
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "host-volume.nomad-kubelet.io", VolumeHandle: "pv"}
	node := r.pods.nodes["n"].(testNode)
	node.volumes = map[string][]string{"pv": {"/srv/pv"}}
	r.pods.nodes["n"] = node
	pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	_, _ = r.kube.CoreV1().PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{})
	job := r.addJob(pod.UID, "ns/p").Job
	notes, _ := json.Marshal(pod.Annotations)
	job.Admission = `{"driver": "qemu", "address": "10.77.9.6", "annotations": ` + string(notes) + `}`
	job.ModifyIndex++
	r.jobs.Registered(pod.UID, job)
	r.placeTask(pod.UID, "x", "pending", "run", &api.TaskState{State: "pending"})
	return r, pod
}

// A VM must not get its disks, and so start, with an address that it has lost.
func TestVMWithLostAddressGetsNoDisks(t *testing.T) {
	r, pod := newMovedVM(t)
	r.failPatches(false)
	stopped := slices.Contains(r.tryPass(pod), "DELETE job/"+jobID)
	r.deliverer.transfers.Wait()
	if got := slices.ContainsFunc(r.sent, func(s string) bool { return strings.Contains(s, " {") }); got && !stopped {
		t.Error("the job goes on, and the agent has got the VM's files")
	}
}

// The last patch of a pass must not delete the withdrawal that an earlier step has written.
func TestPassKeepsItsOwnWithdrawal(t *testing.T) {
	r, pod := newMovedVM(t, corev1.PodCondition{
		Type: pass.ConditionWithdrawn, Status: corev1.ConditionTrue, Reason: "RoomChanged", Message: "Nomad job with create index 9: x",
	})
	if !slices.Contains(r.tryPass(pod), "DELETE job/"+jobID) {
		t.Fatal("the job is not stopped")
	}
	r.deliverer.transfers.Wait()
	r.tryPass(r.read(pod))
	if !hasWithdrawal(r.read(pod)) {
		t.Error("the job is stopped, and the status lacks the reason")
	}
	r.marks.Forget(pod.UID) // a new leader
	r.tryPass(r.read(pod))
	r.wantPending(pod)
}
