package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// observe reads all that a pass needs. It writes nothing, so any goroutine may call it.
func (c *Controller) observe(pod *corev1.Pod, entry allocs.Entry, registered bool) *pass.Pass {
	p := pass.New(pod, entry, registered, c.admitted(pod, entry.Job), c.pods.profile(pod))
	p.Now, p.Marks = c.Clock.Now(), c.marks.Get(pod.UID)
	if a := p.Alloc; a != nil { // before the records, so that those of a connected agent are current
		p.Client = pass.Client{ExpectsAgent: c.expectsAgent(a.NodeID), Connected: c.Fleet.AgentConnected(a.NodeID)}
		p.Client.ClientInfo, p.Client.Gone = c.Fleet.Client(a.NodeID)
		if n := c.pods.nodes[pod.Spec.NodeName]; n != nil {
			p.Client.Address = n.HostIP(a.NodeID)
		}
	}
	if names := p.RecordNames(); names != nil {
		p.SetRecords(c.agents.Runs(p.Alloc.NodeID, names))
	} else {
		p.SetRecords(nil, true)
	}
	return p
}

// remember stores since when a pod waits for the agent. It returns when to look again, or 0.
func (c *Controller) remember(p *pass.Pass) (requeueAfter time.Duration) {
	exit := p.ExitPendingSince()
	unrecorded, left := p.UnrecordedSince()
	if !exit.Equal(p.Marks.ExitPending) || !unrecorded.Equal(p.Marks.Unrecorded) {
		c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.ExitPending, m.Unrecorded = exit, unrecorded })
	}
	return max(left, 0)
}

// sentTo returns what the agent has got for the pod's allocation.
func (c *Controller) sentTo(p *pass.Pass) podagents.Record { return c.sent.Get(p.Pod.UID, p.Alloc.ID) }

// driver returns the Nomad task driver of a pod's containers.
func (c *Controller) driver(pod *corev1.Pod) string {
	entry, _ := c.jobs.Get(pod.UID)
	return c.admitted(pod, entry.Job).Driver
}

var live, liveAll, finished = podview.Live, podview.LiveAll, podview.Finished
