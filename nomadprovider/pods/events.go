package pods

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const reasonImage = "ImageNotUpdated"

type event struct{ kind, reason, message string }

// recordImageChanges makes the pod's next pass send its changed images. It records a warning for each container that
// keeps the old one.
func (c *Controller) recordImageChanges(old, pod *corev1.Pod) {
	entry, registered := c.jobs.Get(pod.UID)
	if !registered {
		return
	}
	statuses := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	images := map[string]string{}
	for _, ct := range pass.ContainersOf(old) {
		images[ct.Name] = ct.Image
	}
	for _, ct := range pass.ContainersOf(pod) {
		if images[ct.Name] == ct.Image {
			continue
		}
		c.markDirty(pod.UID)
		// With inputs, the image can change until the container starts. Otherwise, until the first one of the pod does.
		started := slices.ContainsFunc(statuses, func(s corev1.ContainerStatus) bool {
			return s.ContainerID != "" && (s.Name == ct.Name || entry.Job.Layout < translate.LayoutInputs)
		})
		if started && !c.observe(pod, entry, true).FollowsImages() {
			c.Recorder.Eventf(pod, corev1.EventTypeWarning, reasonImage,
				"Container %s keeps its image until the pod is recreated: it is a VM or a mock, or its job or its client is "+
					"from an earlier release", ct.Name)
		}
	}
}

// RecordEvent records an event of a container.
func (c *Controller) RecordEvent(uid types.UID, container string, e agentapi.Event) {
	pod := c.pod(uid)
	if pod == nil {
		return
	}
	kind := corev1.EventTypeNormal
	if e.Warning {
		kind = corev1.EventTypeWarning
	}
	c.Recorder.Event(containerRef(pod, container), kind, e.Reason, e.Message)
}

// containerRef returns a reference to a container for an event, as the kubelet writes it.
func containerRef(pod *corev1.Pod, container string) *corev1.ObjectReference {
	field := "spec.containers{" + container + "}"
	if container == "" {
		field = "" // the event is about the whole pod
	}
	for i := range pod.Spec.InitContainers {
		if pod.Spec.InitContainers[i].Name == container {
			field = "spec.initContainers{" + container + "}"
		}
	}
	return &corev1.ObjectReference{
		Kind: "Pod", APIVersion: "v1", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
		ResourceVersion: pod.ResourceVersion, FieldPath: field,
	}
}

// recordContainerEvents records events for the changes in the container statuses. The event reasons are the kubelet's
// (pkg/kubelet/events/event.go).
func (c *Controller) recordContainerEvents(pod *corev1.Pod, status *corev1.PodStatus) {
	for _, e := range append(containerEvents(&pod.Status, status), resizeEvents(&pod.Status, status)...) {
		c.Recorder.Event(pod, e.kind, e.reason, pass.Truncate(e.message, 900))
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
