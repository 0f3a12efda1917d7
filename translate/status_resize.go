package translate

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
)

// setResize sets the resources of the containers and the two conditions of a resize, as a kubelet does (KEP-1287).
func setResize(s *corev1.PodStatus, pod *corev1.Pod, r podsize.State, now metav1.Time) {
	wanted := podsize.Of(pod)
	if r.Allocated == nil {
		r.Allocated = wanted.Reported(pod)
		r.Actual = r.Allocated
	}
	report := func(statuses []corev1.ContainerStatus, specs []corev1.Container, first int) {
		for i := range statuses {
			statuses[i].Resources = new(podsize.With(specs[i].Resources, r.Actual[first+i]))
			statuses[i].AllocatedResources = podsize.With(specs[i].Resources, r.Allocated[first+i]).Requests
		}
	}
	report(s.InitContainerStatuses, pod.Spec.InitContainers, 0)
	report(s.ContainerStatuses, pod.Spec.Containers, len(pod.Spec.InitContainers))

	pending := corev1.PodCondition{
		Type: corev1.PodResizePending, Reason: corev1.PodReasonInfeasible,
		Message: cmp.Or(r.Pending, "the pod cannot be resized in place: create a new pod"),
	}
	if r.Deferred {
		pending.Reason = corev1.PodReasonDeferred
	}
	progress := corev1.PodCondition{Type: corev1.PodResizeInProgress, Message: r.Error}
	if r.Error != "" {
		progress.Reason = corev1.PodReasonError
	}
	set := func(c corev1.PodCondition, holds bool) {
		if c.Status, c.ObservedGeneration = corev1.ConditionTrue, pod.Generation; holds && !isTerminal(s.Phase) {
			setCondition(s, c, now)
			return
		}
		s.Conditions = slices.DeleteFunc(s.Conditions, func(old corev1.PodCondition) bool { return old.Type == c.Type })
	}
	set(pending, !slices.Equal(wanted, r.Allocated))
	set(progress, !slices.Equal(r.Allocated, r.Actual))
}
