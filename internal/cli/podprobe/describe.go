package podprobe

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
)

// Describe returns the state of a pod, and its warnings, as the suffix of an error message. The pod can be nil.
func Describe(ctx context.Context, api typedcorev1.EventsGetter, p *corev1.Pod) string {
	if p == nil {
		return ""
	}
	parts := []string{"", fmt.Sprintf("pod: %s %s %s", p.Status.Phase, p.Status.Reason, p.Status.Message)}
	for _, s := range statuses(p) {
		text := "container " + s.Name + ": " + describeState(s.State)
		if s.RestartCount > 0 || s.LastTerminationState.Terminated != nil {
			text += fmt.Sprintf(", restart count %d, before: %s", s.RestartCount, describeState(s.LastTerminationState))
		}
		parts = append(parts, text)
	}
	events, err := api.Events(p.Namespace).List(ctx,
		metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.uid=" + string(p.UID)})
	if err == nil { // the events are only a hint
		for _, e := range events.Items[max(0, len(events.Items)-2):] {
			parts = append(parts, "event "+e.Reason+": "+e.Message)
		}
	}
	for i := range parts {
		parts[i] = strings.Join(strings.Fields(parts[i]), " ")
	}
	return strings.Join(parts, "; ")
}

func describeState(s corev1.ContainerState) string {
	switch {
	case s.Running != nil:
		return "running"
	case s.Waiting != nil:
		return strings.TrimSpace("waiting " + s.Waiting.Reason + " " + s.Waiting.Message)
	case s.Terminated != nil:
		t := s.Terminated
		return strings.TrimSpace(fmt.Sprintf("exit code %d %s %s", t.ExitCode, t.Reason, t.Message))
	}
	return "unknown"
}
