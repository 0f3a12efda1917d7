package node

import (
	"context"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
)

// poll reads the data that Nomad's node events do not contain; see [Node.pollServers] and [Node.pollPool]. It limits
// its own request rate, so it can be called often.
func (n *Node) poll(ctx context.Context) {
	if ok, _, _ := n.o.Clients.Healthy(); !ok || n.o.Client != nil {
		return
	}
	now, pool := n.o.Clock.Now(), n.o.Config.NodePool
	if n.polledServers.IsZero() || now.Sub(n.polledServers) >= serverPollInterval {
		n.polledServers = now
		n.pollServers(ctx, pool)
		n.polled.Store(true)
	}
	n.pollPool(ctx, now, pool)
}

// pollServers reads the version of Nomad's servers and the scheduler's settings.
func (n *Node) pollServers(ctx context.Context, pool string) {
	version, err := n.o.Clients.ServerVersion(ctx)
	if err != nil {
		n.o.Log.Warn("reading the version of Nomad's servers failed, using the clients' version",
			"node", n.Name(), "error", err)
	}
	n.mu.Lock()
	n.serverVersion = version
	n.mu.Unlock()
	if n.o.Config.MemoryOversubscription != nil {
		return
	}
	on, err := n.o.Clients.MemoryOversubscription(ctx, pool)
	switch {
	case err == nil:
		n.mu.Lock()
		n.oversubscribed = on
		n.mu.Unlock()
	case connect.Status(err) == 403:
		n.deniedOnce.Do(func() {
			n.o.Log.Info("the Nomad token cannot read the scheduler configuration (operator read), "+
				"reserving memory limits instead of requests; to change this, set memoryOversubscription of the virtual node",
				"node", n.Name())
		})
	default:
		n.o.Log.Warn("reading Nomad's memory oversubscription failed", "node", n.Name(), "error", err)
	}
}

// pollPool asks Nomad whether the pool exists, and updates poolUnknown. It asks only if the pool has no clients.
func (n *Node) pollPool(ctx context.Context, now time.Time, pool string) {
	n.mu.Lock()
	empty, unknown := n.sum.members == 0 && n.o.Clients.Synced(), n.poolUnknown
	n.mu.Unlock()
	if !empty {
		unknown = false
	} else if n.polledPool.IsZero() || now.Sub(n.polledPool) >= poolPollInterval {
		n.polledPool = now
		exists, err := n.o.Clients.PoolExists(ctx, pool)
		if err != nil {
			n.o.Log.Debug("reading the node pool failed", "pool", pool, "error", err)
			return
		}
		unknown = !exists
	}
	n.mu.Lock()
	n.poolUnknown = unknown
	n.mu.Unlock()
}
