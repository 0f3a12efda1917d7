package podevents

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
)

func TestRepeatsAreDropped(t *testing.T) {
	sink := record.NewFakeRecorder(10)
	r, pod := New(sink), &corev1.Pod{}
	for i, step := range []struct {
		topic   Topic
		message string
		clear   bool
		want    int
	}{
		{Mount, "a", false, 1}, {Mount, "a", false, 1}, {Sync, "a", false, 2}, {Mount, "a", false, 2},
		{Mount, "b", false, 3}, {Mount, "a", false, 4}, {Mount, "a", true, 5},
	} {
		if step.clear {
			r.Clear(pod.UID, step.topic)
		}
		if r.Event(pod, step.topic, corev1.EventTypeWarning, "Reason", step.message); len(sink.Events) != step.want {
			t.Fatalf("step %d: got %d events, want %d", i, len(sink.Events), step.want)
		}
	}
	if r.Forget(pod.UID); len(r.last) > 0 {
		t.Errorf("left: %v", r.last)
	}
}
