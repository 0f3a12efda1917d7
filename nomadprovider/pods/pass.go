package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func (c *Controller) newPass(pod *corev1.Pod, entry allocs.Entry, registered bool) *pass.Pass {
	p := &pass.Pass{
		Current: pod, Entry: entry, Registered: registered, Alloc: pass.PodAlloc(pod, entry),
		Profile: c.profile(pod), Admitted: c.admitted(pod, entry.Job), Now: c.Clock.Now(),
	}
	p.Pod, p.Driver = p.Admitted.Pod(pod), p.Admitted.Driver
	if registered {
		p.Profile = p.Admitted.Node(pod, p.Profile)
	}
	c.observe(p)
	c.observeSize(p)
	return p
}

// sentTo returns what the agent has got for the pod's allocation.
func (c *Controller) sentTo(p *pass.Pass) podagents.Record { return c.sent.Get(p.Pod.UID, p.Alloc.ID) }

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

var live, liveAll, finished = podview.Live, podview.LiveAll, podview.Finished
