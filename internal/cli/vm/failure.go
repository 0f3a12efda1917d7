package vm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// isReady also waits for the firmware, unlike the condition Ready of a pod without probes.
func isReady(pod *corev1.Pod) bool {
	if boot := vmboot.In(&pod.Status); boot.Type != "" && boot.Status != corev1.ConditionTrue {
		return false
	}
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// failureOf returns why a pod will not get ready by waiting, if so.
func failureOf(pod *corev1.Pod) (reason, message string) {
	if pod.Status.Phase == corev1.PodFailed {
		return cmp.Or(pod.Status.Reason, "Failed"), pod.Status.Message
	}
	for _, s := range pod.Status.ContainerStatuses {
		if w := s.State.Waiting; w != nil && w.Reason != "" && w.Reason != "ContainerCreating" && w.Reason != "PodInitializing" {
			if last := s.LastTerminationState.Terminated; last != nil {
				return w.Reason, strings.TrimSpace(fmt.Sprintf("it has ended with exit code %d. %s", last.ExitCode, last.Message))
			} else if w.Reason == "ErrImagePull" && !strings.Contains(w.Message, s.Image) {
				return w.Reason, s.Image + ": " + w.Message
			}
			return w.Reason, w.Message
		}
	}
	for _, c := range pod.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionFalse:
		case c.Type == vmboot.Condition:
			return c.Reason, c.Message
		case c.Type == translate.ConditionPlaced && lacksUEFI(c.Message):
			return reasonNoUEFI, noUEFI
		}
	}
	return "", ""
}

const reasonNoUEFI, noUEFI = "NoUEFIFirmware", "no Nomad client can run it, because " + vmboot.LacksUEFI

// lacksUEFI reports whether Nomad's reason for not placing a VM is the firmware, and no client that has it is just full.
func lacksUEFI(unplaced string) bool {
	return strings.Contains(unplaced, vmboot.LacksUEFI) && translate.UnplacedKind(unplaced) == "constraint"
}

func (m *machine) state() string {
	switch o := vmorder.Of(m.root()); {
	case o.Open() && o.Kind == vmorder.Restore && o.State.Reached(vmorder.Prepared):
		return "Restoring"
	case o.Open() && o.Kind == vmorder.Suspend && o.State.Reached(vmorder.Started):
		return "Suspending"
	case m.suspended():
		return "Suspended"
	case m.pod == nil && !m.on():
		return "Stopped"
	case m.pod == nil:
		return "Starting"
	case m.pod.DeletionTimestamp != nil || !m.on():
		return "Stopping"
	case m.pod.Status.Phase == corev1.PodSucceeded:
		return "Stopped"
	case isReady(m.pod):
		return "Running"
	}
	if reason, _ := failureOf(m.pod); reason != "" {
		return reason
	} else if vmboot.In(&m.pod.Status).Status == corev1.ConditionUnknown {
		return "Starting"
	} else if s := m.pod.Status.ContainerStatuses; len(s) > 0 && ptr.Deref(s[0].Started, false) {
		return "NotReady"
	}
	return "Starting"
}
