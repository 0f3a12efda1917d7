package status

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The first status is delayed for 2 s, or for 10 s if many pods start. A failure is reported at once.
func TestFirstDelay(t *testing.T) {
	begin := time.Unix(1000, 0)
	clock := clocktesting.NewFakeClock(begin)
	w, pod := &Writer{Clock: clock}, &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web"}}}}
	want := func(when string, e allocs.Entry, delay time.Duration) {
		t.Helper()
		p := pass.New(pod, e, true, admission.Record{Driver: translate.DriverDocker}, translate.NodeProfile{})
		p.Marks.Registered = begin
		p.SetRecords(nil, true)
		if got := w.FirstDelay(p); got != delay {
			t.Errorf("%s: got the delay %s, want %s", when, got, delay)
		}
	}
	w.DelayFirst(pod.UID)
	want("alone", allocs.Entry{}, firstReportDelay)
	for i := range manyStarts {
		w.DelayFirst(types.UID(fmt.Sprint(i)))
	}
	want("if many pods start", allocs.Entry{}, firstReportDelayLong)
	crashed := &api.Allocation{TaskStates: map[string]*api.TaskState{"web": {State: "pending", Restarts: 1}}}
	want("after a crash", allocs.Entry{Allocs: []*api.Allocation{crashed}}, 0)
	if w.starting.Len() != manyStarts {
		t.Errorf("%d pods are starting", w.starting.Len())
	}
	want("after a failed placement", allocs.Entry{Unplaced: "no client fits"}, 0)
	w.DelayFirst(pod.UID)
	clock.Step(firstReportDelayLong + time.Second)
	want("after the maximum", allocs.Entry{}, 0)
}
