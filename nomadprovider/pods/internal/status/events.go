package status

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const reasonPlaced, reasonApprox = "Placed", "Approximated"

// The kubelet's reasons of events. The others are "Resize" followed by the reason of a condition.
const reasonResizeStarted, reasonResizeCompleted = "ResizeStarted", "ResizeCompleted"

type event struct{ kind, reason, message string }

// RecordSyncError records an event for the error of a pass, unless the previous pass had the same error.
func (w *Writer) RecordSyncError(pod *corev1.Pod, err error) {
	if err == nil {
		w.Once.Clear(pod.UID, podevents.Sync)
	} else {
		w.Once.Event(pod, podevents.Sync, corev1.EventTypeWarning, pass.ReasonFailedSync, err.Error())
	}
}

// RecordPlacement records a warning event if Nomad cannot place the pod, and again whenever the reason changes. If
// Nomad places the pod later, recordPlacement records a normal event.
func (w *Writer) RecordPlacement(p *pass.Pass) {
	reported := "" // the placement failure that the pod's status already shows
	for _, cond := range p.Pod.Status.Conditions {
		if cond.Type == translate.ConditionPlaced && cond.Status == corev1.ConditionFalse {
			reported = cond.Message
			if p.Alloc != nil {
				w.Recorder.Eventf(p.Pod, corev1.EventTypeNormal, reasonPlaced, "Nomad placed the pod on client %s",
					p.Alloc.NodeName)
			}
		}
	}
	if reason := p.Entry.Unplaced; p.Alloc == nil && reason != "" && reason != reported {
		w.Recorder.Eventf(p.Pod, corev1.EventTypeWarning, pass.ReasonUnplaced,
			"No Nomad client can run the pod: %s", reason)
	}
}

// RecordApproximations records one event with a list of the pod fields that Nomad can only approximate.
func (w *Writer) RecordApproximations(pod *corev1.Pod, id string, notes []translate.Note) {
	var parts []string
	for _, n := range notes {
		// Skip notes that apply to all pods of a virtual node or RuntimeClass. Otherwise every pod would get an event.
		if !n.Common {
			parts = append(parts, n.Field+": "+n.Message)
		}
	}
	if len(parts) > 0 {
		msg := pass.Truncate(strings.Join(parts, "; "), 900)
		w.Recorder.Eventf(pod, corev1.EventTypeNormal, reasonApprox, "job %s: %s", id, msg)
	}
}

// recordContainerEvents records events for the changes in the container statuses. The event reasons are the kubelet's
// (pkg/kubelet/events/event.go).
func (w *Writer) recordContainerEvents(pod *corev1.Pod, status *corev1.PodStatus) {
	old := &pod.Status
	for _, e := range slices.Concat(containerEvents(old, status), resizeEvents(old, status), bootEvents(old, status)) {
		w.Recorder.Event(pod, e.kind, e.reason, pass.Truncate(e.message, 900))
	}
}

// containerEvents returns the events for the changes between two pod statuses, without duplicates.
func containerEvents(old, now *corev1.PodStatus) (out []event) {
	for _, lists := range [][2][]corev1.ContainerStatus{
		{old.InitContainerStatuses, now.InitContainerStatuses}, {old.ContainerStatuses, now.ContainerStatuses},
	} {
		for i := range lists[1] {
			st := &lists[1][i]
			var before corev1.ContainerStatus
			for j := range lists[0] {
				if lists[0][j].Name == st.Name {
					before = lists[0][j]
				}
			}
			was := before.State
			if t, last := failedStart(st), failedStart(&before); t != nil &&
				(last == nil || last.FinishedAt.Unix() != t.FinishedAt.Unix()) {
				out = append(out, event{corev1.EventTypeWarning, "Failed", "Error: " + t.Message})
			}
			// At first, Nomad retries a failed pull without delay. So the status can skip ErrImagePull and go straight
			// to ImagePullBackOff. Record the pull error anyway, so that users see the cause.
			if w := st.State.Waiting; w != nil && w.Reason == "ImagePullBackOff" &&
				(was.Waiting == nil || !strings.Contains(was.Waiting.Reason, "ImagePull")) {
				out = append(out, pullFailed(st))
			}
			if e, ok := containerEvent(st, was); ok && !slices.Contains(out, e) {
				out = append(out, e)
			}
		}
	}
	return out
}

// failedStart returns the last end of a container, if its program did not start.
func failedStart(st *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	if t := cmp.Or(st.State.Terminated, st.LastTerminationState.Terminated); t != nil && t.Reason == "StartError" {
		return t
	}
	return nil
}

func containerEvent(st *corev1.ContainerStatus, was corev1.ContainerState) (event, bool) {
	if r := st.State.Running; r != nil {
		return event{corev1.EventTypeNormal, "Started", "Started container " + st.Name},
			was.Running == nil || was.Running.StartedAt.Unix() != r.StartedAt.Unix()
	}
	if t := st.State.Terminated; t != nil && !t.StartedAt.IsZero() && was.Running == nil && was.Terminated == nil {
		// The container exited before any status showed it as running, so it has no Started event yet.
		return event{corev1.EventTypeNormal, "Started", "Started container " + st.Name}, failedStart(st) == nil
	}
	w := st.State.Waiting
	if w == nil || was.Waiting != nil && was.Waiting.Reason == w.Reason && was.Waiting.Message == w.Message {
		return event{}, false
	}
	switch {
	case w.Reason == "CrashLoopBackOff":
		return event{corev1.EventTypeWarning, "BackOff", "Back-off restarting failed container " + st.Name}, true
	case w.Reason == "ImagePullBackOff":
		image, _ := pullProblem(st)
		return event{corev1.EventTypeNormal, "BackOff", fmt.Sprintf("Back-off pulling image %q", image)}, true
	case w.Reason == "ErrImagePull":
		return pullFailed(st), true
	case w.Reason == string(agentapi.ProblemNeverPull):
		return event{corev1.EventTypeWarning, w.Reason, w.Message}, true
	case w.Reason == string(agentapi.ProblemImageName):
		return event{corev1.EventTypeWarning, "InspectFailed", w.Message}, true
	case strings.HasSuffix(w.Reason, "Error"):
		return event{corev1.EventTypeWarning, "Failed", "Error: " + w.Message}, true
	}
	return event{}, false
}

func pullFailed(st *corev1.ContainerStatus) event {
	image, cause := pullProblem(st)
	return event{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %s", image, cause)}
}

// namedImage matches the beginning of a message that names its image, which can be that of a volume.
var namedImage = regexp.MustCompile(`^(?:(?:Back-off pulling )?image "([^"]*)": )+`)

func pullProblem(st *corev1.ContainerStatus) (image, cause string) {
	cause = st.State.Waiting.Message
	if m := namedImage.FindStringSubmatch(cause); m != nil {
		return m[1], cause[len(m[0]):]
	}
	return st.Image, cause
}

// resizeEvents returns the events for a change of the conditions of a resize.
func resizeEvents(old, now *corev1.PodStatus) (out []event) {
	find := func(s *corev1.PodStatus, t corev1.PodConditionType) (c corev1.PodCondition) {
		if i := slices.IndexFunc(s.Conditions, func(c corev1.PodCondition) bool { return c.Type == t }); i >= 0 {
			c = s.Conditions[i]
		}
		return c
	}
	switch was, is := find(old, corev1.PodResizeInProgress), find(now, corev1.PodResizeInProgress); {
	case was.Type == "" && is.Type != "":
		out = append(out, event{corev1.EventTypeNormal, reasonResizeStarted, "Pod resize started"})
	case was.Type != "" && is.Type == "":
		out = append(out, event{corev1.EventTypeNormal, reasonResizeCompleted, "Pod resize completed"})
	}
	for _, t := range []corev1.PodConditionType{corev1.PodResizePending, corev1.PodResizeInProgress} {
		if c := find(now, t); c.Reason != "" && c.Reason != find(old, t).Reason {
			out = append(out, event{corev1.EventTypeWarning, "Resize" + c.Reason, c.Message})
		}
	}
	return out
}
