package pods

import (
	"maps"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// withRecords adds the agent's records to a pass. Nomad reports a task as running while only its sleeper runs, or while
// its qemu waits for the agent. So in the copies of the pod's allocations, the record decides whether a task runs.
func (c *Controller) withRecords(p *pass) {
	p.reported = true
	if p.alloc == nil || p.driver != translate.DriverDocker && p.driver != translate.DriverQemu {
		return
	}
	index, alloc := slices.Index(p.entry.Allocs, p.alloc), *p.alloc
	if p.driver == translate.DriverDocker {
		alloc = *c.beforeFirstReport(p.pod, p.alloc)
	}
	alloc.TaskStates = maps.Clone(alloc.TaskStates)
	p.entry.Allocs = slices.Clone(p.entry.Allocs)
	p.entry.Allocs[index], p.alloc = &alloc, &alloc
	statuses := slices.Concat(
		p.pod.Status.InitContainerStatuses, p.pod.Status.ContainerStatuses, p.pod.Status.EphemeralContainerStatuses)
	var names []string
	add := func(spec *corev1.Container, init bool, a *api.Allocation) {
		k := container{spec: spec, task: translate.TaskName(spec.Name), init: init, alloc: a}
		if i := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == spec.Name }); i >= 0 {
			k.status = statuses[i]
		}
		if k.state = a.TaskStates[k.task]; k.state != nil {
			p.containers, names = append(p.containers, k), append(names, agentapi.ContainerName(a.ID, k.task))
		}
	}
	for i, spec := range containersOf(p.pod) {
		add(spec, i < len(p.pod.Spec.InitContainers), p.alloc)
	}
	for _, ec := range p.pod.Spec.EphemeralContainers {
		if job := p.entry.Ephemeral[ec.Name]; len(job.Allocs) > 0 {
			add(translate.Ephemeral(p.pod, ec.Name), false, job.Allocs[0])
		}
	}
	var runs map[string]agentapi.Run
	runs, p.reported = c.Agents.Runs(alloc.NodeID, names)
	for i := range p.containers {
		k := &p.containers[i]
		if k.run, k.found = runs[names[i]]; k.alloc != p.alloc || !k.found && p.driver == translate.DriverDocker {
			continue
		}
		// Without an address from Nomad, the pod would be ready, but in no Service.
		if n := alloc.NetworkStatus; n != nil && n.Address == "" && p.pod.Status.PodIP == "" && k.run.Running() {
			alloc.NetworkStatus = &api.AllocNetworkStatus{Address: k.run.Address, DNS: n.DNS}
		}
		state := *k.state
		if state.State == "running" || !k.run.Started.IsZero() {
			state.StartedAt = k.run.Started
		}
		if state.State != "dead" {
			if state.State = "pending"; k.run.Running() && lastExit(&state, k.run.Started) == nil {
				state.State = "running"
			}
		}
		k.state, alloc.TaskStates[k.task] = &state, &state
	}
}

// beforeFirstReport speeds up the pod's status. Nomad can take a second to report the task states and the IP address of
// a new allocation. This function returns a copy of the allocation with initial task states and the agent's address.
func (c *Controller) beforeFirstReport(pod *corev1.Pod, a *api.Allocation) *api.Allocation {
	if len(a.TaskStates) > 0 || a.ClientStatus != api.AllocClientStatusPending {
		return a
	}
	early := *a
	early.TaskStates = map[string]*api.TaskState{}
	for _, ct := range containersOf(pod) {
		early.TaskStates[translate.TaskName(ct.Name)] = &api.TaskState{State: "pending"}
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
