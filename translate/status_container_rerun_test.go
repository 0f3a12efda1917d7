package translate

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
)

// The status has times in whole seconds, so two short runs can have the same start time.
func TestTwoRunsInOneSecond(t *testing.T) {
	begin := time.Unix(1000, 0)
	event := func(kind string, ms int64, code string) *api.TaskEvent {
		return &api.TaskEvent{Type: kind, Time: begin.UnixNano() + ms*1e6, Details: map[string]string{"exit_code": code}}
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyOnFailure, Containers: []corev1.Container{{Name: "c"}},
	}}
	ts := &api.TaskState{State: "pending", Restarts: 1, StartedAt: begin, Events: []*api.TaskEvent{
		event(api.TaskStarted, 0, ""), event(api.TaskTerminated, 100, "1"), event(api.TaskRestarting, 200, ""),
	}}
	alloc := &api.Allocation{ID: "a", TaskStates: map[string]*api.TaskState{"c": ts}}
	pod.Status = Status(pod, alloc, Facts{Now: begin})

	ts.State, ts.StartedAt = "dead", begin.Add(700*time.Millisecond)
	ts.Events = append(ts.Events, event(api.TaskStarted, 700, ""), event(api.TaskTerminated, 800, "0"))
	if got := Status(pod, alloc, Facts{Now: begin}); got.Phase != corev1.PodSucceeded {
		t.Errorf("got %s with %v, want Succeeded", got.Phase, got.ContainerStatuses[0].State.Terminated)
	}
}
