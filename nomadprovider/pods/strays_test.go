package pods

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

var errNoDocker, errNoAgent = errors.New("cannot connect to Docker"), errors.New("the agent is unreachable")

// unanswered is a task whose start Docker has not answered.
func unanswered() *api.TaskState {
	return &api.TaskState{State: "dead", Failed: true, Events: []*api.TaskEvent{{
		Type: api.TaskDriverFailure, DisplayMessage: "Failed to start container 1: cannot connect to Docker endpoint",
	}}}
}

// abandoned is a task for whose exit Nomad could no longer wait.
func abandoned() *api.TaskState {
	task := ended(0, epoch, epoch)
	task.Failed, task.Events[0].Details["exit_message"] = true, "unexpected EOF"
	return task
}

// listedClient is a [oneClient] for tests that register jobs.
type listedClient struct{ oneClient }

func (*listedClient) List() []nomadclients.ClientInfo { return nil }

// followReadyClient gives the fixture a ready client. Its agent is connected while *connected is true.
func (r *fixture) followReadyClient(connected *bool) {
	client := &listedClient{oneClient{status: api.NodeStatusReady}}
	r.setFleet(fleet.New(client, func(string) bool { return *connected }, r.clock))
}

// failAllocation reports the end of an allocation with the task "web".
func (r *fixture) failAllocation(pod *corev1.Pod, id string, web *api.TaskState) {
	r.t.Helper()
	a := newAlloc(id, api.AllocClientStatusFailed, tasks{"web": web})
	a.JobID, a.NodeID, a.CreateIndex, a.ModifyIndex = "k8s-c1-"+string(pod.UID), "x", 22, 100
	r.nomad.send(api.TopicAllocation, id, a.ModifyIndex, a)
	r.waitUntil("the end is cached", func() bool {
		e, _ := r.jobs.Get(pod.UID)
		return len(e.Allocs) > 0 && e.Allocs[0].ClientTerminalStatus()
	})
}

// newStray has a pod whose allocation has failed, although the record says that its container runs.
func newStray(t *testing.T, connected *bool, web *api.TaskState, change func(*corev1.Pod)) (*fixture, *corev1.Pod) {
	r := newClaimFixture(t)
	r.followReadyClient(connected)
	pod := r.pod(change)
	r.addJob(pod.UID, "ns/p")
	r.runs["web-a1"] = history(stillRuns)
	r.failAllocation(pod, "a1", web)
	return r, pod
}

func (r *fixture) killedStray() bool { return slices.Contains(r.sent, "kill stray web-a1") }

func TestStrayDelaysRemoval(t *testing.T) {
	r, pod := newStray(t, new(true), unanswered(), deleting(30))
	r.agentError = errNoDocker
	if r.must(r.reconcile(ctx, pod.UID)); !r.killedStray() || r.removed() {
		t.Fatalf("without Docker: the pod is removed: %t; the agent got %q", r.removed(), r.sent)
	}
	r.agentError = nil
	if r.must(r.reconcile(ctx, pod.UID)); !r.removed() {
		t.Error("the pod stays after the kill")
	}
}

// After the purge of the job, nothing knows of the container.
func TestStrayOfForceDeletedPod(t *testing.T) {
	r, pod := newStray(t, new(true), unanswered(), deleting(0))
	r.must(0, r.pods.informers[0].GetIndexer().Delete(pod))
	r.podDeleted(pod)
	r.must(r.reconcile(ctx, pod.UID))
	if !r.killedStray() {
		t.Errorf("the container is not killed; the agent got %q, and Nomad %q", r.sent, r.nomad.take())
	}
}

// The agent is not connected after its restart, and after a change of the leader.
func TestStrayWhileAgentReconnects(t *testing.T) {
	connected := false
	r, pod := newStray(t, &connected, abandoned(), combine(withStatus, func(p *corev1.Pod) {
		p.Spec.RestartPolicy = corev1.RestartPolicyNever
	}))
	step := func() {
		r.waitForObjects(r.read(pod))
		r.must(r.reconcile(ctx, pod.UID))
	}
	r.agentError = errNoAgent
	step()
	r.clock.Step(pass.AgentTimeout)
	step()
	connected, r.agentError, r.sent = true, nil, nil
	if step(); !r.killedStray() {
		t.Errorf("the container is never killed; the phase is %s", r.read(pod).Status.Phase)
	}
}

func TestDeletedStrayWhileAgentReconnects(t *testing.T) {
	r, pod := newStray(t, new(false), abandoned(), combine(withStatus, deleting(30)))
	r.agentError = errNoAgent
	if r.must(r.reconcile(ctx, pod.UID)); r.removed() {
		t.Error("the pod is removed at once, although Nomad has seen no exit, and the record has none")
	}
}

// Services must not send traffic to a pod whose allocation has ended, however long Docker is down.
func TestPodWithStrayIsNotReady(t *testing.T) {
	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}
	r, pod := newStray(t, new(true), abandoned(), combine(withStatus, func(p *corev1.Pod) {
		p.Status.Conditions = []corev1.PodCondition{ready}
	}))
	r.agentError = errNoDocker
	for range 3 {
		r.must(r.reconcile(ctx, r.read(pod).UID))
		r.clock.Step(pass.AgentTimeout)
	}
	if slices.Contains(r.read(pod).Status.Conditions, ready) {
		t.Errorf("the pod is still ready, after %d patches of its status", len(r.patches()))
	}
}

// Docker's crash can interrupt the runtime before that writes the record. Other clients do not see this one's locks.
func TestStrayKeepsItsReservation(t *testing.T) {
	r := newClaimFixture(t)
	r.followReadyClient(new(true))
	r.behind = true
	first, next := r.createWithClaim("first", false, false), r.createWithClaim("second", false, false)
	r.step(first, "PUT jobs")
	r.place(first.UID, "x", "pending")
	if !r.step(first, "PUT var/"+firstRecord) {
		t.Fatal("the first pod has no reservation")
	}
	r.failAllocation(first, "first", unanswered())
	r.agentError = errNoDocker
	if r.step(first, ""); !slices.Contains(r.sent, "kill stray web-first") {
		t.Fatalf("the agent got %q", r.sent)
	}
	if _, held := r.Ledger.Get(first.UID); !held {
		registered := r.step(next, "PUT jobs")
		h, _ := r.Ledger.Get(next.UID)
		t.Errorf("the claim is free; the next pod has a job: %t, bound to client %q", registered, h.Client)
	}
}
