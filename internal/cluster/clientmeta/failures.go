package clientmeta

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Failures says why our system jobs do not run, by the IDs of the job and of the client.
type Failures map[string]map[string]string

var failureEvents = []string{
	api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation, assume.HookFailed, api.TaskTerminated,
}

// attemptID matches the ID of an allocation or a container. With it, each attempt would cause a write, and so the next one.
var attemptID = regexp.MustCompile(`[0-9a-f]{64}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// Set notes the allocations of a job.
func (f Failures) Set(job string, allocs []*api.AllocationListStub) {
	f[job] = map[string]string{}
	byAge := func(a, b *api.AllocationListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) }
	failed := map[string]bool{}
	for _, alloc := range slices.SortedFunc(slices.Values(allocs), byAge) {
		switch task, event, weight := explain(alloc); {
		case alloc.DesiredStatus != api.AllocDesiredStatusRun && alloc.ClientStatus != api.AllocClientStatusFailed:
			f[job][alloc.NodeID], failed[alloc.NodeID] = "Nomad has stopped job "+job, false
		case event == nil && alloc.ClientStatus == api.AllocClientStatusRunning:
			f[job][alloc.NodeID], failed[alloc.NodeID] = "", false
		// Each change of the metadata makes Nomad replace a failed allocation. So the text stays while the next one starts.
		case event != nil && (weight > 0 || !failed[alloc.NodeID]):
			text := fmt.Sprintf("task %s of job %s does not run: %s: %s", task, job, event.Type, event.DisplayMessage)
			f[job][alloc.NodeID], failed[alloc.NodeID] = line(attemptID.ReplaceAllString(text, "ID")), weight > 0
		}
	}
}

// explain returns the event that says best why a task does not run, or nil. The weight is 0 if it is no failure.
func explain(alloc *api.AllocationListStub) (task string, event *api.TaskEvent, weight int) {
	for _, name := range slices.Sorted(maps.Keys(alloc.TaskStates)) {
		state := alloc.TaskStates[name]
		if state == nil || state.State == "running" {
			continue
		}
		for _, e := range state.Events {
			w := 0
			if e != nil && (slices.Contains(failureEvents, e.Type) || e.Type == api.TaskKilling && e.FailsTask) {
				if w = 1; state.Failed { // Nomad ends the other tasks because of this one
					w = 2
				}
			}
			if e != nil && w >= weight {
				task, event, weight = name, e, w
			}
		}
	}
	return task, event, weight
}
