package translate

import (
	"cmp"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
)

// EphemeralFacts is the information about the job of an ephemeral container.
type EphemeralFacts struct {
	// Alloc is the job's allocation, or nil if there is none.
	Alloc *api.Allocation
	// FailedStarts counts the failed attempts to start the container. Each attempt uses a new job.
	FailedStarts uint64
	// State is the container state to report if the job has no allocation. It can be empty.
	State corev1.ContainerState
}

// EphemeralStatuses returns the statuses of the pod's ephemeral containers. As on a kubelet, these containers never
// restart and are never ready. Once a container is reported as terminated, its status stays the same.
func EphemeralStatuses(pod *corev1.Pod, f Facts) []corev1.ContainerStatus {
	var out []corev1.ContainerStatus
	for i := range pod.Spec.EphemeralContainers {
		name := pod.Spec.EphemeralContainers[i].Name
		out = append(out, ephemeralStatus(pod, Ephemeral(pod, name), EphemeralStatus(pod, name), f))
	}
	return out
}

// EphemeralStatus returns the last reported status of an ephemeral container, or empty if there is none.
func EphemeralStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	for _, st := range pod.Status.EphemeralContainerStatuses {
		if st.Name == name {
			return st
		}
	}
	return corev1.ContainerStatus{}
}

func ephemeralStatus(
	pod *corev1.Pod, c *corev1.Container, prev corev1.ContainerStatus, facts Facts,
) corev1.ContainerStatus {
	if prev.State.Terminated != nil {
		return prev
	}
	task, f := TaskName(c.Name), facts.Ephemeral[c.Name]
	st := corev1.ContainerStatus{
		Name: c.Name, Image: c.Image, ImageID: prev.ImageID, ContainerID: prev.ContainerID, State: f.State,
	}
	ts, over := &api.TaskState{}, false
	if f.Alloc != nil {
		ts, over = cmp.Or(f.Alloc.TaskStates[task], ts), f.Alloc.ClientTerminalStatus()
	}
	v := view{pod: pod, alloc: f.Alloc, facts: facts}
	switch r, recorded := facts.Records[task]; {
	case !recorded && !ts.StartedAt.IsZero():
		v.ephemeralFromEvents(c, &st, ts)
	case f.Alloc != nil && !r.Started.IsZero() && (r.ExitOf(r.Run) != nil || r.Pending || !over):
		st.ContainerID, st.ImageID = ContainerID(f.Alloc.ID, task), cmp.Or(facts.Images[task], c.Image)
		switch st.State = (corev1.ContainerState{Terminated: v.exit(c, prev, r.ExitOf(r.Run))}); {
		case st.State.Terminated != nil:
		case v.countsAsRunning(task, r, prev):
			st.State.Running = &corev1.ContainerStateRunning{StartedAt: metaTime(r.Started)}
		default:
			st.State = waiting(reasonCreating, "")
		}
	case over && (prev.ContainerID != "" || !ts.StartedAt.IsZero()):
		st.ContainerID = ContainerID(f.Alloc.ID, task)
		st.State = corev1.ContainerState{Terminated: neverRan(ts, st.ContainerID)}
	case st.State != (corev1.ContainerState{}):
	case prev.ContainerID != "":
		return prev // keep the last status if nothing is known
	default:
		st.State = waiting(reasonCreating, "")
		if e := lastEvent(ts, startFailures...); e != nil {
			st.State = corev1.ContainerState{Waiting: startFailure(c, e, f.FailedStarts)}
		}
	}
	return st
}

// ephemeralRuns reports whether any ephemeral container runs.
func ephemeralRuns(s *corev1.PodStatus) bool {
	running := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	return slices.ContainsFunc(s.EphemeralContainerStatuses, running)
}
