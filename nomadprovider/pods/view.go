package pods

import (
	"cmp"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// exitTimeout limits how long the pod's status waits for the details of an exit. A running container then keeps
	// that state, but is not ready.
	exitTimeout = 3 * time.Second
	// agentTimeout limits the wait for details that only the agent has. They cannot be added to a status later.
	agentTimeout = time.Minute
)

// observe adds the state of the containers to a pass, and the pod's address if only the agent has reported it.
func (c *Controller) observe(p *pass.Pass) {
	p.Seen = podview.Input{Pod: p.Pod, Driver: p.Driver, Allocs: map[string]*api.Allocation{}, Reported: true}
	for name, job := range p.Entry.Ephemeral {
		if len(job.Allocs) > 0 {
			p.Seen.Allocs[name] = job.Allocs[0]
		}
	}
	for _, ct := range pass.ContainersOf(p.Pod) {
		p.Seen.Allocs[ct.Name] = p.Alloc
	}
	if p.Alloc != nil && p.Driver != translate.DriverMock {
		var names []string
		for name, a := range p.Seen.Allocs {
			names = append(names, agentapi.ContainerName(a.ID, translate.TaskName(name)))
		}
		p.Seen.Runs, p.Seen.Reported = c.agents.Runs(p.Alloc.NodeID, names)
	}
	p.Seen.Outputs = c.outputs.get(p.Pod.UID)
	p.Containers = podview.Of(p.Seen)
	if p.Alloc == nil {
		return
	}
	a, address := *p.Alloc, p.Containers.Address()
	n := ptr.Deref(a.NetworkStatus, api.AllocNetworkStatus{})
	missing := n.Address == "" && (a.NetworkStatus != nil || a.ClientStatus == api.AllocClientStatusPending)
	if address == "" && missing && !p.KnowsAddress() {
		address = p.Containers.FirstAddress()
	}
	if kept := p.Admitted.Address; kept.IsValid() && address+n.Address != "" {
		address = kept.String() // the guest does not use the one from CNI
	}
	if address != "" && address != n.Address {
		a.NetworkStatus, p.Alloc = &api.AllocNetworkStatus{Address: address, DNS: n.DNS}, &a
	}
}

// statusView returns the containers for the pod's status. If the details of an exit are missing, it also returns how
// long the status must wait for them, and when to look again afterwards.
func (c *Controller) statusView(p *pass.Pass) (v podview.View, delay, requeueAfter time.Duration) {
	in, uid := p.Seen, p.Pod.UID
	if v = podview.Of(in); !v.Pending() {
		c.pendingExits.forget(uid)
		return v, 0, 0
	}
	// All calls in a pass use the same time. Otherwise, the status could have an exit that no earlier step has judged.
	since := p.Now.Sub(c.pendingExits.update(uid, func(t *time.Time) { *t = cmp.Or(*t, p.Now) }))
	// The end of a deletion or a disruption does not wait for the agent.
	in.Impatient = since >= agentTimeout ||
		p.Alloc != nil && p.Alloc.ClientTerminalStatus() && (p.Pod.DeletionTimestamp != nil || p.Disrupted)
	if v = podview.Of(in); !v.Pending() {
		return v, 0, 0
	}
	return v, max(0, exitTimeout-since), max(exitTimeout, agentTimeout-since)
}

// RunChanged requeues a pod after the state of one of its containers has changed.
func (c *Controller) RunChanged(pod types.UID) {
	if _, ours := c.jobs.Get(pod); ours {
		c.enqueue(pod)
	}
}

// runsOf returns the agent's records of an allocation's containers, by task. The pod may be gone.
func (c *Controller) runsOf(alloc *api.Allocation) map[string]agentapi.Run {
	out := map[string]agentapi.Run{}
	for _, task := range podview.Tasks(alloc) {
		name := agentapi.ContainerName(alloc.ID, task)
		runs, _ := c.agents.Runs(alloc.NodeID, []string{name})
		if r, ok := runs[name]; ok {
			out[task] = r
		}
	}
	return out
}

// Run is a running container.
type Run struct {
	Container string
	// Alloc is the container's allocation. Each ephemeral container has its own.
	Alloc     *api.Allocation
	StartedAt time.Time
}

// Runs returns the running containers of a pod, including ephemeral ones.
func (c *Controller) Runs(pod *corev1.Pod) []Run {
	entry, registered := c.jobs.Get(pod.UID)
	return runningContainers(c.newPass(pod, entry, registered))
}

func runningContainers(p *pass.Pass) (out []Run) {
	for _, k := range p.Containers {
		if k.State == podview.Running && !k.Run.Unconfirmed && !k.Alloc.ClientTerminalStatus() {
			out = append(out, Run{k.Spec.Name, k.Alloc, k.Run.Started})
		}
	}
	return out
}
