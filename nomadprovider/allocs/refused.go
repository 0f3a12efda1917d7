package allocs

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// dropRefused removes refused start attempts from each task's events and restart count. After a Nomad client restarts,
// it may try to run a finished container again. The runtime refuses this, but Nomad still records the attempt.
func dropRefused(a *api.Allocation) {
	for _, ts := range a.TaskStates {
		var refused uint64
		restarts := false // whether the next TaskRestarting event belongs to a refused start
		ts.Events = slices.DeleteFunc(ts.Events, func(e *api.TaskEvent) bool {
			if strings.Contains(e.DisplayMessage+e.Message, runtimespec.HasRun) {
				refused++
				restarts = true
				return true
			}
			drop := restarts && e.Type == api.TaskRestarting
			restarts = restarts && !drop
			return drop
		})
		ts.Restarts -= min(ts.Restarts, refused)
	}
}
