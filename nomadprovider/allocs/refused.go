package allocs

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// dropRefused hides container starts that the runtime has refused. After a Nomad client restarts, it may try to start
// a finished container that must not run again. The runtime refuses that start, but Nomad still records it.
// dropRefused removes such starts from each task's events and restart count.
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
