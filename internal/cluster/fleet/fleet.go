// Package fleet decides for the Nomad clients behind a virtual node what Kubernetes decides for Nodes: when the pods of
// a lost client are evicted (evictions.go), which pod leaves a full disk (pressure.go), and which client gets a new pod
// (placement.go). It changes nothing. Package pods acts on its answers.
package fleet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Clients is the part of [nomadclients.Clients] that a Fleet uses.
type Clients interface {
	Healthy() (ok bool, since time.Time, reason string)
	Synced() bool
	Client(id string) (nomadclients.ClientInfo, bool)
	List() []nomadclients.ClientInfo
	Subscribe() (changed <-chan struct{}, stop func())
}

// Fleet is safe for concurrent use.
type Fleet struct {
	clients Clients
	clock   clock.PassiveClock
	// AgentConnected reports whether the reports of a client's agent are current.
	AgentConnected func(client string) bool
	// DiskPressure has the thresholds of [Fleet.ObserveDisks].
	DiskPressure config.DiskPressure
	// Packed has the virtual nodes whose unrelated pods share clients, so that the other clients can be removed.
	Packed []string

	recoveries atomic.Uint64

	mu sync.Mutex
	// evicting has the clients whose pods may be evicted. The value is the start of the outage that this applies to.
	evicting map[string]time.Time
	// lastEviction is when the last client of a zone was added to evicting.
	lastEviction map[zone]time.Time
	seats        seats
	// lastShortage has the clients with disk pressure. The value is when a file system was last below a threshold.
	lastShortage map[string]time.Time
	// floors and images are by client.
	floors    map[string][]imageapi.Floor
	images    map[string]clientImages
	forecasts map[types.UID]forecast
}

// New returns a Fleet. If clients is nil, the Fleet knows no client, and leaves all decisions to Nomad.
func New(clients Clients, agentConnected func(client string) bool, clk clock.PassiveClock) *Fleet {
	if clients == nil {
		clients = noClients{}
	}
	return &Fleet{
		clients: clients, clock: clk, AgentConnected: agentConnected,
		evicting: map[string]time.Time{}, lastEviction: map[zone]time.Time{}, seats: newSeats(),
		lastShortage: map[string]time.Time{}, floors: map[string][]imageapi.Floor{}, images: map[string]clientImages{},
		forecasts: map[types.UID]forecast{},
	}
}

type noClients struct{}

func (noClients) Healthy() (bool, time.Time, string) { return false, time.Time{}, "" }
func (noClients) Synced() bool                       { return false }
func (noClients) Client(string) (nomadclients.ClientInfo, bool) {
	return nomadclients.ClientInfo{}, false
}
func (noClients) List() []nomadclients.ClientInfo      { return nil }
func (noClients) Subscribe() (<-chan struct{}, func()) { return nil, func() {} }

// Synced reports whether the Fleet has all the clients that it will get at the start.
func (f *Fleet) Synced() bool { return f.clients == Clients(noClients{}) || f.clients.Synced() }

// Client returns a client. gone is true if Nomad no longer has it: it was declared gone, or garbage-collected.
func (f *Fleet) Client(id string) (c nomadclients.ClientInfo, gone bool) {
	synced := f.clients.Synced()
	c, ok := f.clients.Client(id)
	return c, synced && !ok
}

// Clients returns the clients of all pools.
func (f *Fleet) Clients() []nomadclients.ClientInfo { return f.clients.List() }

// Purged is [nomadclients.Clients.Purged].
func (f *Fleet) Purged(id string) bool {
	witness, ok := f.clients.(interface{ Purged(string) bool })
	return ok && witness.Purged(id)
}

// Unreachable reports whether Nomad misses the heartbeats of a client.
func Unreachable(c nomadclients.ClientInfo) bool {
	return c.Status == api.NodeStatusDisconnected || c.Status == api.NodeStatusDown
}

// DeclareGone returns the command with which an operator declares that a client's containers no longer run.
func DeclareGone(client string) string {
	return "nomad operator api -X PUT /v1/node/" + client + "/purge"
}

// LacksAgent reports whether no agent will answer for a client: the client is gone, or a drain has stopped its system
// jobs.
func (f *Fleet) LacksAgent(id string) bool {
	client, gone := f.Client(id)
	return gone || client.Status == api.NodeStatusReady && client.Agent == "" && !f.AgentConnected(id)
}

// Watch calls changed for each client that appears, is lost, returns, is drained or is gone, until ctx ends.
func (f *Fleet) Watch(ctx context.Context, changed func(client string)) {
	type state struct {
		status   string
		draining bool
	}
	updates, stop := f.clients.Subscribe()
	defer stop()
	var known map[string]state
	for {
		now := map[string]state{}
		for _, c := range f.clients.List() {
			if now[c.ID] = (state{c.Status, c.Draining}); now[c.ID] != known[c.ID] {
				changed(c.ID)
			}
		}
		for id := range known {
			if _, ok := now[id]; !ok {
				f.mu.Lock()
				delete(f.evicting, id)
				delete(f.lastShortage, id)
				delete(f.floors, id)
				delete(f.images, id)
				f.mu.Unlock()
				changed(id)
			}
		}
		known = now
		select {
		case <-ctx.Done():
			return
		case <-updates:
		}
	}
}

// Member reports whether a client belongs to a virtual node.
func Member(c nomadclients.ClientInfo, n *translate.NodeProfile) bool {
	return nomadclients.InPool(c.Pool, c.Datacenter, n.NodePool, n.Datacenters)
}

// Allocatable returns a client's share of the allocatable resources of its virtual node.
func Allocatable(c nomadclients.ClientInfo, n *translate.NodeProfile) corev1.ResourceList {
	mebibytes := func(all, reserved int64) resource.Quantity {
		return *resource.NewQuantity(max(0, all-reserved)<<20, resource.BinarySI)
	}
	milliCPU := max(0, c.MHz-c.ReservedMHz) * 1000 / int64(max(n.MHzPerCore, 1))
	return corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewMilliQuantity(milliCPU, resource.DecimalSI),
		corev1.ResourceMemory:           mebibytes(c.MemoryMB, c.ReservedMemoryMB),
		corev1.ResourceEphemeralStorage: mebibytes(c.DiskMB, c.ReservedDiskMB),
	}
}

// members returns the clients of a Node.
func (f *Fleet) members(n *translate.NodeProfile) (members []nomadclients.ClientInfo) {
	if n.Client != "" {
		if c, ok := f.clients.Client(n.Client); ok {
			members = append(members, c)
		}
		return members
	}
	for _, c := range f.clients.List() {
		if Member(c, n) {
			members = append(members, c)
		}
	}
	return members
}
