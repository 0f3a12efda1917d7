package burst

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestReadyDeadline(t *testing.T) {
	start := time.Now()
	at := func(minute int) metav1.Time { return metav1.NewTime(start.Add(time.Duration(minute) * time.Minute)) }
	set := func(kind corev1.PodConditionType, status corev1.ConditionStatus, minute int) func(*corev1.Pod) {
		return func(p *corev1.Pod) { // the first condition of a type counts
			p.Status.Conditions = append([]corev1.PodCondition{{Type: kind, Status: status, LastTransitionTime: at(minute)}},
				p.Status.Conditions...)
		}
	}
	crashed := func(minute int) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			set(corev1.PodReady, corev1.ConditionFalse, minute)(p)
			p.Status.ContainerStatuses = []corev1.ContainerStatus{
				{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}},
			}
		}
	}
	const never = -1
	for name, c := range map[string]struct {
		change func(*corev1.Pod)
		minute int
	}{
		"never ready":           {func(*corev1.Pod) {}, 10},
		"ready":                 {set(corev1.PodReady, corev1.ConditionTrue, 1), never},
		"overloaded":            {set(corev1.PodReady, corev1.ConditionFalse, 9), never},
		"crashes from start":    {crashed(9), 10},
		"crashes after an hour": {crashed(60), never},
		"not placed":            {set(translate.ConditionPlaced, corev1.ConditionFalse, 0), never},
		"placed late":           {set(translate.ConditionPlaced, corev1.ConditionTrue, 7), 17},
		"no status":             {func(p *corev1.Pod) { p.Status = corev1.PodStatus{} }, never},
		"completed":             {func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded }, never},
		"slow start": {func(p *corev1.Pod) {
			p.Spec.Containers = []corev1.Container{{StartupProbe: &corev1.Probe{PeriodSeconds: 60, FailureThreshold: 30}}}
		}, 40},
	} {
		pod := &corev1.Pod{Status: corev1.PodStatus{StartTime: new(at(0))}}
		set(corev1.PodReady, corev1.ConditionFalse, 0)(pod)
		c.change(pod)
		got, ok := readyDeadline(pod, 10*time.Minute)
		if ok != (c.minute != never) || ok && !got.Equal(at(c.minute).Time) {
			t.Errorf("%s: got %s, %t, want minute %d", name, got.Sub(start), ok, c.minute)
		}
		if _, ok := readyDeadline(pod, 0); ok {
			t.Errorf("%s: got a deadline without a timeout", name)
		}
	}
}

func TestBurstPauseDoubles(t *testing.T) {
	c, pod := &controller{pauses: utilcache.NewExpiring()}, &corev1.Pod{}
	c.Nodes = []Node{{}} // the node of the pod
	for _, hours := range []time.Duration{1, 2, 4, 8, 16, 24, 24} {
		c.pause(pod)
		p := c.pause(pod) // another pod of the workload fails at the same time
		if p.length != hours*time.Hour {
			t.Fatalf("got a pause of %s, want %d hours", p.length, hours)
		}
		p.until = time.Time{}
		c.pauses.Set(pauseKey(pod, ""), p, time.Hour)
	}
}
