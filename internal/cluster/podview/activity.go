package podview

import (
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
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
