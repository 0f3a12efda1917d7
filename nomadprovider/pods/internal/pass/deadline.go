package pass

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// DeadlineOf returns when the pod's activeDeadlineSeconds expires, or zero if the pod has no deadline yet.
func DeadlineOf(pod *corev1.Pod, s *corev1.PodStatus) time.Time {
	if pod.Spec.ActiveDeadlineSeconds == nil || s.StartTime == nil {
		return time.Time{}
	}
	return s.StartTime.Add(time.Duration(*pod.Spec.ActiveDeadlineSeconds) * time.Second)
}

// expiry returns the pod's deadline by the clock of its client, or zero if the agent has not reported it.
func (p *Pass) expiry() (at time.Time) {
	for _, k := range p.Containers {
		at = podtime.Earlier(at, k.Run.Expiry)
	}
	return at.Truncate(time.Second) // like the times in a status
}

// lastEnd returns the time of the most recent container exit, or zero if there is none. It ignores sidecars.
func lastEnd(pod *corev1.Pod, s *corev1.PodStatus) (end time.Time) {
	for _, st := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses) {
		sidecar := slices.ContainsFunc(pod.Spec.InitContainers, func(ct corev1.Container) bool {
			return ct.Name == st.Name && translate.Sidecar(&ct)
		})
		if t := st.State.Terminated; t != nil && !sidecar && t.FinishedAt.After(end) {
			end = t.FinishedAt.Time
		}
	}
	return end
}

// DeadlineExceeded is why a pod fails after its activeDeadlineSeconds.
var DeadlineExceeded = Because("DeadlineExceeded", "Pod was active on the node longer than the specified deadline")

// ActiveDeadline returns the time until the pod's activeDeadlineSeconds expires (0 if there is no limit), and whether
// it has expired. A pod that has ended before its deadline never expires.
func (p *Pass) ActiveDeadline(s *corev1.PodStatus) (left time.Duration, expired bool) {
	deadline := DeadlineOf(p.Pod, s)
	if deadline.IsZero() {
		return 0, false
	}
	end := lastEnd(p.Pod, s)
	if !end.IsZero() && !p.Marks.Expired &&
		(p.Alloc != nil && p.Alloc.ClientTerminalStatus() || translate.Finished(p.Pod, s)) {
		// The end is by the client's clock.
		return 0, !p.Now.Before(deadline) && !end.Before(cmp.Or(p.expiry(), deadline))
	}
	left = deadline.Sub(p.Now)
	return max(left, 0), left <= 0
}
