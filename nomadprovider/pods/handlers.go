package pods

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The handlers of watches only add pods to the queue, and note what a later pass could not find out.

const reasonImage = "ImageNotUpdated"

// enqueueWithPolicies adds a pod to the reconcile queue and to the queue of the NetworkPolicy check.
func (c *Controller) enqueueWithPolicies(uid types.UID) {
	c.Room.Changed()
	c.queue.Add(uid)
	c.policies.Enqueue(uid)
}

func (c *Controller) podAdded(pod *corev1.Pod) {
	c.pods.handled.Store(pod.UID, true)
	c.enqueueWithPolicies(pod.UID)
}

// podGone follows all that a handler notes about a missing pod.
func (c *Controller) podGone(uid types.UID) {
	c.pods.handled.Delete(uid)
	c.enqueueWithPolicies(uid)
}

func (c *Controller) podUpdated(old, pod *corev1.Pod) {
	if old.UID != pod.UID { // the watch missed that the pod was deleted and recreated with the same name
		c.podGone(old.UID)
		c.podAdded(pod)
		return
	}
	c.Room.Changed()
	c.recordImageChanges(old, pod)
	// If labels or annotations have changed, check the NetworkPolicies again and refresh the downward API values.
	if !maps.Equal(old.Labels, pod.Labels) || !maps.Equal(old.Annotations, pod.Annotations) {
		c.policies.Enqueue(pod.UID)
		c.objectsChanged(pod.UID)
		return
	}
	c.queue.Add(pod.UID)
}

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
		c.deliverer.markDirty(pod.UID)
		// With inputs, the image can change until the container starts. Otherwise, until the first one of the pod does.
		started := slices.ContainsFunc(statuses, func(s corev1.ContainerStatus) bool {
			return s.ContainerID != "" && (s.Name == ct.Name || entry.Job.Layout < translate.LayoutInputs)
		})
		if started && !c.observer.observe(pod, entry, true).FollowsImages() {
			c.Recorder.Eventf(pod, corev1.EventTypeWarning, reasonImage,
				"Container %s keeps its image until the pod is recreated: it is a VM or a mock, or its job or its client is "+
					"from an earlier release", ct.Name)
		}
	}
}

// podDeleted requeues a pod that was removed from the informer's cache.
func (c *Controller) podDeleted(x any) {
	switch x := x.(type) {
	case *corev1.Pod:
		c.cleaner.MarkDeleted(x, c.pods.profile(x).Namespace, c.observer.driver(x))
		c.logs.Deleted(x.UID)
		c.podGone(x.UID)
	case cache.DeletedFinalStateUnknown:
		// The pod is missing, but the watch has reported no deletion. The API server may have lost data, so do not mark
		// the pod as deleted. Package cleanup then decides when to delete the pod's job.
		if pod, ok := x.Obj.(*corev1.Pod); ok {
			c.podGone(pod.UID)
		}
	}
}

// objectsChanged handles a change to a pod's metadata or to an object that the pod refers to.
func (c *Controller) objectsChanged(uid types.UID) {
	c.deliverer.markDirty(uid)
	c.queue.Add(uid)
}

// serviceChanged requeues the pods in the namespace of a Service that have a container waiting for its start.
func (c *Controller) serviceChanged(x any) {
	name, err := cache.DeletionHandlingObjectToName(x)
	if err != nil || !c.synced.Load() {
		return
	}
	waiting := func(s corev1.ContainerStatus) bool { return s.State.Waiting != nil }
	for _, inf := range c.pods.informers {
		pods, _ := inf.GetIndexer().ByIndex(cache.NamespaceIndex, name.Namespace) // the index exists
		for _, x := range pods {
			pod := x.(*corev1.Pod)
			if pod.Status.Phase == corev1.PodPending || slices.ContainsFunc(pod.Status.ContainerStatuses, waiting) {
				c.queue.Add(pod.UID)
			}
		}
	}
}

// clientChanged requeues the pods on a client.
func (c *Controller) clientChanged(client string) {
	if _, gone := c.Fleet.Client(client); gone {
		c.logs.ClientGone(client)
	}
	for _, uid := range c.jobs.OnClient(client) {
		c.once.Clear(uid, podevents.Client)
		c.queue.Add(uid)
	}
}

// AgentConnected requeues all pods on a client, so that the agent gets the files and deadlines that it lacks. It loses
// both when the machine restarts.
func (c *Controller) AgentConnected(client string) {
	c.claims.Hear(client)
	c.logs.AgentConnected(client)
	for _, uid := range c.jobs.OnClient(client) {
		entry, _ := c.jobs.Get(uid)
		for _, a := range entry.Allocs {
			if a.NodeID == client && (!a.ClientTerminalStatus() || podview.Lost(a)) {
				c.sent.Forget(uid)
			}
			if a.NodeID == client {
				c.queue.Add(uid) // the status of an allocation that has ended may wait for the agent's records
			}
		}
	}
}

// RunChanged requeues a pod after the state of one of its containers has changed.
func (c *Controller) RunChanged(pod types.UID) {
	if _, ours := c.jobs.Get(pod); ours {
		c.queue.Add(pod)
	}
}

// RecordEvent records an event of a container.
func (c *Controller) RecordEvent(uid types.UID, container string, e agentapi.Event) {
	pod := c.pods.get(uid)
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

// RequeueWaiting requeues the pods that wait for a claim, or for a Nomad client with their host volume.
func (c *Controller) RequeueWaiting() { c.queue.requeueWaiting() }
