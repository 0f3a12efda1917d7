package pods

import (
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Run is a running container.
type Run struct {
	Container string
	// Alloc is the container's allocation. Each ephemeral container has its own.
	Alloc     *api.Allocation
	StartedAt time.Time
}

// Runs returns the running containers of a pod, including ephemeral ones.
func (c *Controller) Runs(pod *corev1.Pod) []Run {
	return runs(pod, c.entry(pod))
}

// entry returns the jobs and allocations of a pod. The task states are corrected with the agent's reports.
func (c *Controller) entry(pod *corev1.Pod) allocs.Entry {
	entry, registered := c.jobs.Get(pod.UID)
	return c.newPass(pod, entry, registered).entry
}

func runs(pod *corev1.Pod, entry allocs.Entry) (out []Run) {
	add := func(name string, alloc *api.Allocation) {
		if alloc == nil || alloc.ClientTerminalStatus() {
			return
		}
		if ts := alloc.TaskStates[translate.TaskName(name)]; ts != nil && ts.State == "running" && !ts.StartedAt.IsZero() {
			out = append(out, Run{name, alloc, ts.StartedAt})
		}
	}
	alloc := podAlloc(pod, entry)
	for _, ct := range containersOf(pod) {
		add(ct.Name, alloc)
	}
	for i := range pod.Spec.EphemeralContainers {
		name := pod.Spec.EphemeralContainers[i].Name
		if e := entry.Ephemeral[name]; len(e.Allocs) > 0 {
			add(name, e.Allocs[0])
		}
	}
	return out
}
