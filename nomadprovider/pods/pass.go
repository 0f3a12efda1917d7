package pods

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// pass is the input of one reconcile pass: a snapshot of a pod and its Nomad job.
type pass struct {
	pod *corev1.Pod
	now time.Time
	// entry has the pod's jobs and allocations.
	entry allocs.Entry
	// registered is true if Nomad has the pod's job.
	registered bool
	// alloc is the pod's allocation, or nil if there is none.
	alloc *api.Allocation
	// admitted is what the pod was admitted with. If the pod has a job, pod and profile agree with it.
	admitted admission.Record
	// current is the pod with its current annotations.
	current *corev1.Pod
	// profile describes the pod's virtual node.
	profile translate.NodeProfile
	// driver is the Nomad task driver of the pod's containers.
	driver string
	// containers is the view of the containers, and seen its input.
	containers podview.View
	seen       podview.Input
	// ephemeral is the result of [Controller.syncEphemeral].
	ephemeral map[string]translate.EphemeralFacts
	// resize has the sizes of the containers; see resize.go.
	resize podsize.State
	// disrupted is true if the pod must end; see disruption.go.
	disrupted bool
	// lost is true if Nomad has given up an allocation of the pod. Its containers may still run; see unreachable.go.
	lost bool
	// surplus is true if Nomad has placed the new pod on a client that is full.
	surplus bool
	// pressured is true if Nomad has placed the new pod on a client that has disk pressure.
	pressured bool
}

func (c *Controller) newPass(pod *corev1.Pod, entry allocs.Entry, registered bool) *pass {
	p := &pass{
		current: pod, entry: entry, registered: registered, alloc: podAlloc(pod, entry),
		profile: c.profile(pod), admitted: c.admitted(pod, entry.Job), now: c.Clock.Now(),
	}
	p.pod, p.driver = p.admitted.Pod(pod), p.admitted.Driver
	if registered {
		p.profile = p.admitted.Node(pod, p.profile)
	}
	c.observe(p)
	c.observeSize(p)
	return p
}

func (p *pass) anyStarted() bool { return p.containers.Any((*podview.Container).HasStarted) }

// agentPod returns the value that identifies the pod in requests to the agent.
func (p *pass) agentPod() agents.Pod {
	host := p.pod.Spec.HostNetwork || p.profile.Network == translate.NetworkHost
	return agents.Pod{Client: p.alloc.NodeID, Allocation: p.alloc.ID, HostNetwork: host}
}

// sentTo returns what the agent has got for the pod's allocation.
func (c *Controller) sentTo(p *pass) podagents.Record { return c.sent.Get(p.pod.UID, p.alloc.ID) }

// profile returns the properties of a pod's node.
func (c *Controller) profile(pod *corev1.Pod) translate.NodeProfile {
	if n := c.nodes[pod.Spec.NodeName]; n != nil {
		return n.Profile()
	}
	return translate.NodeProfile{}
}

// driver returns the Nomad task driver of a pod's containers.
func (c *Controller) driver(pod *corev1.Pod) string {
	entry, _ := c.jobs.Get(pod.UID)
	return c.admitted(pod, entry.Job).Driver
}

// podAlloc returns the allocation that runs the pod. It looks for the allocation ID from the pod's status, and falls
// back to the oldest allocation.
func podAlloc(pod *corev1.Pod, entry allocs.Entry) *api.Allocation {
	id := translate.AllocID(&pod.Status)
	for _, a := range entry.Allocs {
		if a.ID == id {
			return a
		}
	}
	if len(entry.Allocs) > 0 {
		return entry.Allocs[0]
	}
	return nil
}

var live, liveAll, finished = podview.Live, podview.LiveAll, podview.Finished

// knowsAddress reports whether the pod's status has the current address of its allocation, if there is one.
func (p *pass) knowsAddress() bool {
	s := &p.pod.Status
	differs := func(k *podview.Container) bool { return k.Run.Running() && cmp.Or(k.Run.Address, s.PodIP) != s.PodIP }
	return translate.AllocID(s) == p.alloc.ID && (s.PodIP != "" || p.driver == translate.DriverMock) &&
		!slices.ContainsFunc(p.containers, differs)
}

// lacksNetwork reports whether the pass needs a network status that Nomad's list has omitted. Reading it costs a
// request, so the pod's status replaces it if possible. A VM also needs its name servers.
func (p *pass) lacksNetwork() bool {
	a := p.alloc
	return a != nil && a.NetworkStatus == nil && !p.agentPod().HostNetwork &&
		(a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusUnknown) &&
		(p.driver == translate.DriverQemu || !p.knowsAddress())
}
