package pods

import (
	"cmp"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A restore of both etcd and Nomad can bring back a pod that has ended since. Both then say that it runs. Its client
// has deleted the allocation, and does not start it again.

// recordPatience is how long a pod that has started may be without records. A power cut can lose them, but the next
// attempt to start a container writes a new one.
const recordPatience = 30 * time.Second

// vanished reports whether the agent knows nothing of a pod that has started, and has not for a while.
func (c *Controller) vanished(p *pass.Pass) bool {
	a := p.Alloc
	recorded := func(k *podview.Container) bool { return k.Run.Allocation != "" || !k.Run.Started.IsZero() }
	if p.Driver == translate.DriverMock || a.ClientTerminalStatus() || translate.AllocID(&p.Pod.Status) != a.ID ||
		p.Containers.Any(recorded) || !c.expectsAgent(a.NodeID) || !c.Fleet.AgentConnected(a.NodeID) {
		c.unrecorded.forget(p.Pod.UID)
		return false
	}
	since := c.unrecorded.update(p.Pod.UID, func(t *time.Time) { *t = cmp.Or(*t, p.Now) })
	left := recordPatience - p.Now.Sub(since)
	if left > 0 {
		c.queue.AddAfter(p.Pod.UID, left)
	}
	return left <= 0
}
