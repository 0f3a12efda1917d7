package autoscale

import (
	"cmp"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// startPatience is how long an empty or new client counts as room although no pod would work there.
	startPatience = 2 * time.Minute
	// mostBroken is the most clients that are replaced after that. A faulty image would grow the pool without end.
	mostBroken = 3
)

// closeUnready takes the room from the clients on which a new pod would not work. It needs [client.kept].
func (v *view) closeUnready() {
	since := map[string]time.Time{}
	for id, c := range v.clients {
		if c.closed || v.takesPods(c.info) {
			continue
		}
		since[id] = cmp.Or(v.unreadySince[id], v.now)
		overdue := v.now.Sub(since[id]) >= startPatience
		// A new client can have jobs before it is ready, such as the test of KVM.
		c.broken, c.closed = !c.kept && overdue, overdue || c.kept && v.now.Sub(c.info.StatusSince) >= startPatience
	}
	v.unreadySince = since
}

func (v *view) takesPods(c *nomadclients.ClientInfo) bool {
	runtime := v.Config.Runtimes[""]
	return runtime.Driver == translate.DriverMock || c.Agent != "" && c.Unready(runtime, v.Config.Network) == ""
}

// runs reports whether the client has the runtime of a pod.
func (b *bin) runs(l *load) bool {
	if b.info == nil {
		return true
	}
	cause, _ := b.info.Lacks(l.runtime)
	return cause == ""
}
