package pass

import (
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

// Expiry returns the pod's deadline by the clock of its client, or zero if the agent has not reported it.
func (p *Pass) Expiry() (at time.Time) {
	for _, k := range p.Containers {
		at = podtime.Earlier(at, k.Run.Expiry)
	}
	return at.Truncate(time.Second) // like the times in a status
}

// LastEnd returns the time of the most recent container exit, or zero if there is none. It ignores sidecars.
func LastEnd(pod *corev1.Pod, s *corev1.PodStatus) (end time.Time) {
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
