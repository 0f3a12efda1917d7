package translate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/refusal"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// startFailure returns the waiting state that a kubelet would report for a container that could not be started.
func startFailure(c *corev1.Container, e *api.TaskEvent, tries uint64) *corev1.ContainerStateWaiting {
	msg := eventMessage(e)
	switch {
	case e.Type == api.TaskArtifactDownloadFailed, assume.PullFailed.In(msg):
		return PullFailure(c, msg, tries)
	case strings.Contains(msg, refusal.NonRoot):
		message := msg[strings.Index(msg, refusal.NonRoot):]
		return &corev1.ContainerStateWaiting{Reason: "CreateContainerConfigError", Message: message}
	case e.Type == api.TaskSetupFailure, e.Type == api.TaskFailedValidation, assume.InvalidConfig.In(msg),
		refusal.OfConfig(msg):
		return &corev1.ContainerStateWaiting{Reason: "CreateContainerConfigError", Message: msg}
	case assume.CreateFailed.In(msg):
		return &corev1.ContainerStateWaiting{Reason: "CreateContainerError", Message: msg}
	}
	return &corev1.ContainerStateWaiting{Reason: "RunContainerError", Message: msg}
}

// PullFailure returns the state of a container whose image could not be pulled. tries is the number of attempts.
func PullFailure(c *corev1.Container, why string, tries uint64) *corev1.ContainerStateWaiting {
	if tries > 1 {
		return &corev1.ContainerStateWaiting{
			Reason: "ImagePullBackOff", Message: fmt.Sprintf("Back-off pulling image %q: %s", c.Image, why),
		}
	}
	return &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: why}
}

func eventMessage(e *api.TaskEvent) string {
	if e.DisplayMessage != "" {
		return e.DisplayMessage
	}
	return e.Message
}

func lastEvent(ts *api.TaskState, kinds ...string) *api.TaskEvent {
	for i := len(ts.Events) - 1; i >= 0; i-- {
		if slices.Contains(kinds, ts.Events[i].Type) {
			return ts.Events[i]
		}
	}
	return nil
}

// LastEnd returns the event of the task's last exit, or nil if Nomad has none.
func LastEnd(ts *api.TaskState) *api.TaskEvent { return lastEvent(ts, api.TaskTerminated) }

func exitReason(t *corev1.ContainerStateTerminated, oomKilled bool) string {
	switch {
	case oomKilled:
		return "OOMKilled"
	case t.ExitCode == 0:
		return reasonCompleted
	case (t.ExitCode == runtimespec.StartErrorCode || t.ExitCode == 137) && strings.HasPrefix(t.Message, runtimespec.StartError):
		return reasonStartError // a start that takes too long is killed
	}
	return reasonError
}

// ExitCode returns the exit code in a Terminated event.
//
// If Nomad loses its connection to Docker, it kills the container, and reports code 0 with an error. ExitCode then
// returns 137, so that the container does not count as a success.
func ExitCode(e *api.TaskEvent) int32 {
	code := int32(e.ExitCode)
	if n, err := strconv.Atoi(e.Details[assume.DetailExitCode]); err == nil {
		code = int32(n)
	}
	if code == 0 && e.Details[assume.DetailExitMessage] != "" && e.Details[assume.DetailOOMKilled] != "true" {
		return 137
	}
	return code
}

func metaTime(t time.Time) metav1.Time {
	if t.IsZero() {
		return metav1.Time{}
	}
	return metav1.NewTime(t.Truncate(time.Second))
}
