package status

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// withBoot returns the conditions of a status with the [vmboot.Condition] of a running VM, or without one.
func withBoot(p *pass.Pass, s *corev1.PodStatus) []corev1.PodCondition {
	old := vmboot.In(s)
	now := old
	if len(s.ContainerStatuses) == 0 || s.ContainerStatuses[0].State.Running == nil {
		now = corev1.PodCondition{}
	} else if len(p.Containers) > 0 && p.Containers[0].State == podview.Running { // otherwise, its record is late
		now = vmboot.ConditionFor(p.Containers[0].Run.Boot, p.Pod.Annotations[translate.AnnotationVMFirmware] != "")
	}
	if now.Status == old.Status && now.Reason == old.Reason {
		return s.Conditions
	}
	others := slices.DeleteFunc(slices.Clone(s.Conditions), func(c corev1.PodCondition) bool { return c.Type == vmboot.Condition })
	if now.Type == "" {
		return others
	}
	now.LastTransitionTime = metav1.NewTime(p.Now.Truncate(time.Second))
	return append(others, now)
}

// bootEvents returns the warning for a new failure.
func bootEvents(old, now *corev1.PodStatus) []event {
	if c := vmboot.In(now); c.Status == corev1.ConditionFalse && c.Reason != vmboot.In(old).Reason {
		return []event{{corev1.EventTypeWarning, c.Reason, c.Message}}
	}
	return nil
}
