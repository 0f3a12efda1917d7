package pods

import (
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Nomad reports a task as running even while only its sleeper runs. (For a VM, the sleeper is a waiting qemu
// process.) So the controller learns about starts from the agent. Exits still come from Nomad, because Nomad decides
// whether a task restarts.

// withActualStates returns a copy of the entry in which Nomad's task states are corrected with the agent's reports.
// `known` is false while the agent's report for an active allocation is missing.
func (c *Controller) withActualStates(pod *corev1.Pod, entry allocs.Entry) (_ allocs.Entry, known bool) {
	driver := c.driver(pod)
	if driver != translate.DriverDocker && driver != translate.DriverQemu {
		return entry, true
	}
	known = true
	entry.Allocs = slices.Clone(entry.Allocs)
	for i, a := range entry.Allocs {
		if driver == translate.DriverDocker {
			a = c.beforeFirstReport(pod, a)
		}
		runs, ok := c.Agents.Runs(a.NodeID, containerNames(a))
		known = known && (ok || a.ClientTerminalStatus())
		changed := *a
		changed.TaskStates = make(map[string]*api.TaskState, len(a.TaskStates))
		for task, ts := range a.TaskStates {
			run, ok := runs[agentapi.ContainerName(a.ID, task)]
			if !ok && driver == translate.DriverQemu {
				run.Sleeper = "qemu" // the agent has not begun to prepare the VM
			}
			changed.TaskStates[task] = actualState(ts, run)
		}
		entry.Allocs[i] = &changed
	}
	return entry, known
}

// beforeFirstReport speeds up the pod's status. Nomad can take a second to report the task states and the IP address of
// a new allocation. This function returns a copy of the allocation with initial task states and the agent's address.
func (c *Controller) beforeFirstReport(pod *corev1.Pod, a *api.Allocation) *api.Allocation {
	// Skip a pod with init containers. Its status needs their exit codes, and Nomad has not reported these yet.
	if len(a.TaskStates) > 0 || a.ClientStatus != api.AllocClientStatusPending || len(pod.Spec.InitContainers) > 0 {
		return a
	}
	early := *a
	early.TaskStates = map[string]*api.TaskState{}
	for i := range pod.Spec.Containers {
		early.TaskStates[translate.TaskName(pod.Spec.Containers[i].Name)] = &api.TaskState{State: "pending"}
	}
	for _, run := range c.runsOf(&early) {
		if run.Address != "" {
			early.NetworkStatus = &api.AllocNetworkStatus{Address: run.Address}
			return &early
		}
	}
	return a
}

// RunChanged requeues a pod after the state of one of its containers has changed.
func (c *Controller) RunChanged(pod types.UID) {
	if _, ours := c.jobs.Get(pod); ours {
		c.enqueue(pod)
	}
}

// runsOf returns the agent's records of an allocation's containers, by task.
func (c *Controller) runsOf(alloc *api.Allocation) map[string]agentapi.Run {
	runs, _ := c.Agents.Runs(alloc.NodeID, containerNames(alloc))
	out := make(map[string]agentapi.Run, len(runs))
	for task := range alloc.TaskStates {
		if r, ok := runs[agentapi.ContainerName(alloc.ID, task)]; ok {
			out[task] = r
		}
	}
	return out
}

// containerNames returns the [agentapi.ContainerName] of each container of an allocation.
func containerNames(alloc *api.Allocation) []string {
	names := make([]string, 0, len(alloc.TaskStates))
	for task := range alloc.TaskStates {
		names = append(names, agentapi.ContainerName(alloc.ID, task))
	}
	return names
}

// actualState returns a copy of Nomad's task state, corrected with the agent's record of the container. It always
// removes the events and restarts that sleepers have caused. A sleeper is an idle process that runs while
// the real container waits to start.
func actualState(nomad *api.TaskState, run agentapi.Run) *api.TaskState {
	ts := *nomad
	ts.Events = slices.Clone(ts.Events)
	sleepers := removeSleepers(&ts)
	if run.Started.IsZero() {
		ts.Restarts -= min(ts.Restarts, sleepers)
		if run.Sleeper != "" && ts.State == "running" {
			ts.State, ts.StartedAt = "pending", time.Time{}
		}
		return &ts
	}
	if last := run.Last(); last != nil && (run.Sleeper != "" || run.Running()) && !endedAfter(&ts, last.Started) {
		ts.Events = append(ts.Events, endEvent(last)) // Nomad's client has missed this exit
	}
	ended := endedAfter(&ts, run.Started)
	// unreported is true if the agent has seen a start that Nomad has not reported yet.
	unreported := nomad.StartedAt.IsZero() && nomad.Restarts == 0 ||
		!slices.ContainsFunc(nomad.Events, func(e *api.TaskEvent) bool { return e.Time >= run.Started.UnixNano() })
	switch {
	case ts.State == "running" && (ended || run.Sleeper != ""):
		ts.State = "pending"
	case ts.State == "pending" && (run.Running() || unreported) && !ended:
		// Nomad is behind: the agent has already seen the start. If the agent has also seen an exit, ignore it until
		// Nomad reports it, because Nomad decides whether the task restarts.
		ts.State = "running"
	}
	ts.StartedAt = run.Started
	ts.Restarts = uint64(run.Restarts)
	// The agent and Nomad count restarts differently. The agent counts a restart when the container starts again.
	// Nomad counts it earlier, after the exit. To match Nomad, add 1 while the container waits for its restart.
	if ended && (ts.State == "pending" || ts.State == "dead" && translate.RestartDue(&ts)) {
		ts.Restarts++
	}
	return &ts
}

// removeSleepers removes the task events of exited sleepers, and returns the number of these sleepers. A
// sleeper is an idle process that runs while the real container waits to start.
func removeSleepers(ts *api.TaskState) (n uint64) {
	for i := 0; i < len(ts.Events); i++ {
		e := ts.Events[i]
		if e.Type != api.TaskTerminated || translate.ExitCode(e) != runtimespec.WaitCode {
			continue
		}
		n++
		from, to := i, i+1
		for from > 0 && ts.Events[from-1].Type != api.TaskTerminated && ts.Events[from-1].Type != api.TaskRestarting {
			from--
		}
		if to < len(ts.Events) && ts.Events[to].Type == api.TaskRestarting {
			to++
		}
		ts.Events = slices.Delete(ts.Events, from, to)
		i = from - 1
	}
	return n
}

// endedAfter reports whether Nomad has an exit event for the task at or after the given time.
func endedAfter(ts *api.TaskState, start time.Time) bool {
	e := translate.LastEnd(ts)
	return e != nil && e.Time >= start.UnixNano()
}

// endEvent converts a container exit that the agent has reported into a Nomad task event.
func endEvent(end *podruns.End) *api.TaskEvent {
	code := int32(137) // as the kubelet reports if it does not know the exit code
	if end.Code != nil {
		code = *end.Code
	}
	return &api.TaskEvent{
		Type: api.TaskTerminated, Time: end.Ended.UnixNano(),
		Details: map[string]string{"exit_code": strconv.Itoa(int(code))},
	}
}
