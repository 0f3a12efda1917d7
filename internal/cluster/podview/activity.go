package podview

import (
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// Activity is what the agent knows of a whole allocation. It needs no pod, which may be gone.
type Activity struct {
	// Runs has the agent's last records of the containers.
	Runs map[string]agentapi.Run
	// Current is false if the agent is not connected, so that a container may have started since.
	Current bool
}

func (a Activity) any(test func(agentapi.Run) bool) bool {
	for _, run := range a.Runs {
		if test(run) {
			return true
		}
	}
	return false
}

// Working reports whether a container is known to run its own command, and not a sleeper.
func (a Activity) Working() bool {
	return a.any(func(run agentapi.Run) bool { return run.Running() && run.Sleeper == "" })
}

// MayRun is false only if the agent confirms that no container runs. A sleeper counts, because its container follows.
func (a Activity) MayRun() bool {
	return !a.Current || a.any(func(run agentapi.Run) bool { return run.Running() })
}

// Ended reports whether the agent has seen the containers of an allocation end that Nomad is to stop.
//
// A server that was frozen can commit an old report of a client after the final one. The allocation is then "pending"
// or "running" for good, because the client has nothing new to report. So the agent's records decide.
func (a Activity) Ended(alloc *api.Allocation) bool {
	return alloc.DesiredStatus == api.AllocDesiredStatusStop && alloc.ClientStatus != api.AllocClientStatusUnknown &&
		len(a.Runs) > 0 && !a.MayRun()
}

// Lost reports whether Nomad has given up an allocation. Its client may have changed the status since, and its
// containers may still run.
func Lost(a *api.Allocation) bool {
	return a.ClientStatus == api.AllocClientStatusLost || assume.Lost.In(a.DesiredDescription)
}

// Live returns the active allocations of a pod, without those of its ephemeral containers.
func Live(entry allocs.Entry) (out []*api.Allocation) {
	for _, a := range entry.Allocs {
		if !a.ClientTerminalStatus() {
			out = append(out, a)
		}
	}
	return out
}

// LiveAll returns the allocations that have not ended, including those of ephemeral containers.
func LiveAll(entry allocs.Entry) []*api.Allocation {
	out := Live(entry)
	for name, job := range entry.Ephemeral {
		if name != podsize.GrowthName { // it has no container
			out = append(out, Live(job)...)
		}
	}
	return out
}

// Finished reports whether a pod has a final phase.
func Finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}
