package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const reasonImage = "ImageNotUpdated"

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
