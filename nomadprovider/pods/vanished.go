package pods

import (
	"cmp"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A restore of both etcd and Nomad can bring back a pod that has ended since. Both then say that it runs. Its client
// has deleted the allocation, and does not start it again.

// recordPatience is how long a pod that has started may be without records. A power cut can lose them, but the next
// attempt to start a container writes a new one.
const recordPatience = 30 * time.Second

// vanished reports whether the agent knows nothing of a pod that has started, and has not for a while.
func (c *Controller) vanished(p *pass) bool {
	a := p.alloc
	recorded := func(k *podview.Container) bool { return k.Run.Allocation != "" || !k.Run.Started.IsZero() }
	if p.driver == translate.DriverMock || a.ClientTerminalStatus() || translate.AllocID(&p.pod.Status) != a.ID ||
		p.containers.Any(recorded) || !c.expectsAgent(a.NodeID) || !c.Fleet.AgentConnected(a.NodeID) {
		c.unrecorded.forget(p.pod.UID)
		return false
	}
	since := c.unrecorded.update(p.pod.UID, func(t *time.Time) { *t = cmp.Or(*t, p.now) })
	left := recordPatience - p.now.Sub(since)
	if left > 0 {
		c.queue.AddAfter(p.pod.UID, left)
	}
	return left <= 0
}
