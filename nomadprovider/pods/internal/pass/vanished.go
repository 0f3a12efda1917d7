package pass

import (
	"cmp"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A restore of both etcd and Nomad can bring back a pod that has ended since. Both then say that it runs. Its client
// has deleted the allocation, and does not start it again.

// RecordPatience is how long a pod that has started may be without records. A power cut can lose them, but the next
// attempt to start a container writes a new one.
const RecordPatience = 30 * time.Second

// UnrecordedSince returns since when the agent knows nothing of a pod that has started, and how much is left of
// RecordPatience. Otherwise, both are zero.
func (p *Pass) UnrecordedSince() (since time.Time, left time.Duration) {
	a := p.Alloc
	recorded := func(k *podview.Container) bool { return k.Run.Allocation != "" || !k.Run.Started.IsZero() }
	if a == nil || p.Driver == translate.DriverMock || a.ClientTerminalStatus() || p.Containers.Any(recorded) ||
		translate.AllocID(&p.Pod.Status) != a.ID || !p.Client.ExpectsAgent || !p.Client.Connected {
		return time.Time{}, 0
	}
	since = cmp.Or(p.Marks.Unrecorded, p.Now)
	return since, RecordPatience - p.Now.Sub(since)
}

func (p *Pass) vanished() bool {
	since, left := p.UnrecordedSince()
	return !since.IsZero() && left <= 0
}
