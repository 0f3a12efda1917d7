package status

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestChanges(t *testing.T) {
	waits := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	runs := func(second int64) corev1.ContainerState {
		return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(second, 0)}}
	}
	for name, c := range map[string]struct {
		was, now corev1.ContainerState
		want     []event
	}{
		"first start": {waits("ContainerCreating", ""), runs(1), []event{{"Normal", "Started", "Started container c"}}},
		"short run": {waits("ContainerCreating", ""),
			corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{StartedAt: metav1.Unix(1, 0)}},
			[]event{{"Normal", "Started", "Started container c"}}},
		"unchanged":     {runs(1), runs(1), nil},
		"started again": {runs(1), runs(2), []event{{"Normal", "Started", "Started container c"}}},
		"creating":      {corev1.ContainerState{}, waits("ContainerCreating", ""), nil},
		"crash loop": {runs(1), waits("CrashLoopBackOff", "back-off 10s"),
			[]event{{"Warning", "BackOff", "Back-off restarting failed container c"}}},
		"same crash loop": {waits("CrashLoopBackOff", "x"), waits("CrashLoopBackOff", "x"), nil},
		"cannot be pulled": {corev1.ContainerState{}, waits("ErrImagePull", "no such host"),
			[]event{{"Warning", "Failed", `Failed to pull image "i": no such host`}}},
		"pull back-off": {waits("ErrImagePull", "x"), waits("ImagePullBackOff", "x"),
			[]event{{"Normal", "BackOff", `Back-off pulling image "i"`}}},
		"bad config": {corev1.ContainerState{}, waits("CreateContainerConfigError", "no such key"),
			[]event{{"Warning", "Failed", "Error: no such key"}}},
	} {
		status := func(s corev1.ContainerState) *corev1.PodStatus {
			return &corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Image: "i", State: s}}}
		}
		if got := containerEvents(status(c.was), status(c.now)); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v", name, got)
		}
	}
	// If all containers wait for the same reason, there is one event.
	list := []corev1.ContainerStatus{{Name: "a", State: waits("CreateContainerConfigError", "m")},
		{Name: "b", State: waits("CreateContainerConfigError", "m")}}
	if got := containerEvents(&corev1.PodStatus{}, &corev1.PodStatus{ContainerStatuses: list}); len(got) != 1 {
		t.Errorf("%v", got)
	}
}

func TestEventOfFailedStart(t *testing.T) {
	end := func(second int64) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
			Reason: "StartError", Message: "no program", StartedAt: metav1.Unix(second, 0), FinishedAt: metav1.Unix(second, 0),
		}}
	}
	waits := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}
	failed := []event{{"Warning", "Failed", "Error: no program"}}
	old := &corev1.PodStatus{}
	for i, step := range []struct {
		state, last corev1.ContainerState
		want        []event
	}{
		{state: end(1), want: failed},
		{state: end(1)},
		{state: waits, last: end(1)},
		{state: waits, last: end(11), want: failed},
	} {
		now := &corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{
			{Name: "c", State: step.state, LastTerminationState: step.last},
		}}
		if got := containerEvents(old, now); !slices.Equal(got, step.want) {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
		old = now
	}
}
