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
	// If the agent and Nomad report at different times, both runs can also have the same restart count.
	for _, reported := range []int32{0, 1} {
		for _, code := range []string{"0", "2"} {
			pod := &corev1.Pod{Spec: corev1.PodSpec{
				RestartPolicy: corev1.RestartPolicyOnFailure, Containers: []corev1.Container{{Name: "c"}},
			}}
			ts := &api.TaskState{State: "pending", Restarts: 1, StartedAt: begin, Events: []*api.TaskEvent{
				event(api.TaskStarted, 0, ""), event(api.TaskTerminated, 100, "1"), event(api.TaskRestarting, 200, ""),
			}}
			alloc := &api.Allocation{ID: "a", TaskStates: map[string]*api.TaskState{"c": ts}}
			report := func(message string) corev1.ContainerStatus {
				messages := map[string]Message{"c": {End: LastEnd(ts).Time, Text: message}}
				pod.Status = Status(pod, alloc, Facts{Now: begin, Messages: messages})
				return pod.Status.ContainerStatuses[0]
			}
			report("first")
			pod.Status.ContainerStatuses[0].RestartCount = reported

			ts.StartedAt = begin.Add(700 * time.Millisecond)
			ts.Events = append(ts.Events, event(api.TaskStarted, 700, ""), event(api.TaskTerminated, 800, code))
			if code == "0" {
				ts.State = "dead"
				if got := report(""); pod.Status.Phase != corev1.PodSucceeded {
					t.Errorf("got %s with %v, want Succeeded", pod.Status.Phase, got.State.Terminated)
				}
				continue
			}
			ts.Restarts, ts.Events = 2, append(ts.Events, event(api.TaskRestarting, 900, ""))
			if got := report("").LastTerminationState.Terminated; got.ExitCode != 2 || got.Message != "" {
				t.Errorf("got %v, want exit code 2 without a message", got)
			}
		}
	}
}
