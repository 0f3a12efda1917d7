package podclaims

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// Mounts tells the agent which volumes to mount for a pod, and when to unmount them. No pass waits for either. All
// exported fields are required.
type Mounts struct {
	Fleet   *fleet.Fleet
	Agents  podagents.Agents
	Sent    *podagents.Sent
	Enqueue func(types.UID)

	mu       sync.Mutex
	unmounts map[types.UID]unmounts
}

// unmounts is the end of a pod's mounts.
type unmounts struct {
	// allocs has the allocations that must not get their mounts again.
	allocs map[string]bool
	// clients has the clients that were asked.
	clients map[string]unmount
}

type unmount struct {
	answered *atomic.Bool
	end      context.CancelFunc
}

func (m *Mounts) unmountsLocked(uid types.UID) unmounts {
	if m.unmounts == nil {
		m.unmounts = map[types.UID]unmounts{}
	}
	if m.unmounts[uid].allocs == nil {
		m.unmounts[uid] = unmounts{map[string]bool{}, map[string]unmount{}}
	}
	return m.unmounts[uid]
}

// forget ends the requests to unmount for a pod. The agents go on.
func (m *Mounts) forget(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, request := range m.unmounts[uid].clients {
		request.end()
	}
	delete(m.unmounts, uid)
}

// Stop ends all requests. Call it after the last pass.
func (m *Mounts) Stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, u := range m.unmounts {
		for _, request := range u.clients {
			request.end()
		}
	}
}

// ephemeralAllocs returns the sorted IDs of the active allocations of the pod's ephemeral containers.
func (p Pod) ephemeralAllocs() (ids []string) {
	for _, job := range p.Entry.Ephemeral {
		for _, a := range podview.Live(job) {
			ids = append(ids, a.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Wanted reports whether a pod has an allocation that may still get mounts. [Mounts.Due] and [Mounts.Send] need that.
func (m *Mounts) Wanted(p Pod) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return p.Alloc != nil && !p.Alloc.ClientTerminalStatus() && !p.Entry.Job.Stopped &&
		!m.unmounts[p.UID].allocs[p.Alloc.ID]
}

// Due reports whether the agent needs a request although no object has changed.
func (m *Mounts) Due(p Pod) bool {
	sent := m.Sent.Get(p.UID, p.Alloc.ID).Mounts
	return sent.Sum == [sha256.Size]byte{} || !slices.Equal(sent.Ephemeral, p.ephemeralAllocs())
}

// Send sends the pod's volumes to the agent, unless it has them.
func (m *Mounts) Send(ctx context.Context, p Pod, to agents.Pod, request podmount.Request) error {
	request.Ephemeral = p.ephemeralAllocs()
	body, _ := json.Marshal(request) // the type always marshals
	swap := func(now podagents.Mounts) (old podagents.Mounts) {
		m.Sent.Update(p.UID, p.Alloc.ID, func(r *podagents.Record) { old, r.Mounts = r.Mounts, now })
		return old
	}
	// Record it first, so that a new connection of the agent during the request makes it due again.
	if now := (podagents.Mounts{Ephemeral: request.Ephemeral, Sum: sha256.Sum256(body)}); swap(now).Sum == now.Sum {
		return nil
	}
	m.forget(p.UID) // the unmounts were about an earlier job of the pod
	if err := m.Agents.Mount(ctx, to, body); err != nil {
		swap(podagents.Mounts{})
		return fmt.Errorf("mount the pod's volumes: %w", err)
	}
	return nil
}

// Unmounted reports whether the shared volumes of a pod are unmounted. If not, it asks for that, and the pod is
// requeued afterwards. Call it only when no container of the pod runs.
func (m *Mounts) Unmounted(uid types.UID, entry allocs.Entry) bool {
	record, _ := admission.Parse(entry.Job.Admission) // a job without a record has no mounts
	if !slices.ContainsFunc(record.Mounts, podmount.IsShared) {
		return true
	}
	all := true
	for _, a := range entry.Allocs {
		m.mu.Lock()
		m.unmountsLocked(uid).allocs[a.ID] = true
		m.mu.Unlock()
		// Without an agent, a later one removes the mounts that are left. Nothing writes to them.
		all = (m.unmountedOn(uid, a.NodeID) || m.Fleet.LacksAgent(a.NodeID)) && all
	}
	return all
}

// unmountedOn is like [Mounts.Unmounted] for one client, but only the answer of its agent counts.
func (m *Mounts) unmountedOn(uid types.UID, client string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	clients := m.unmountsLocked(uid).clients
	if request, asked := clients[client]; asked {
		return request.answered.Load()
	}
	ctx, end := context.WithCancel(context.Background())
	request := unmount{&atomic.Bool{}, end}
	clients[client] = request
	go func() {
		defer end()
		for lacked := false; m.Agents.Unmount(ctx, client, uid) != nil; {
			if lacks := m.Fleet.LacksAgent(client); lacks != lacked {
				lacked = lacks
				m.Enqueue(uid)
			}
			if !timeutil.Sleep(ctx, time.Second) {
				return
			}
		}
		request.answered.Store(true)
		m.Enqueue(uid)
	}()
	return false
}

// UnmountsFirst reports whether the job of a pod whose containers have ended must wait for the unmount. After the last
// such job, a drain stops the agent and the plugins.
func (m *Mounts) UnmountsFirst(p Pod) bool {
	client, _ := m.Fleet.Client(p.Alloc.NodeID)
	return client.Draining && len(p.ephemeralAllocs()) == 0 && !m.Unmounted(p.UID, p.Entry)
}
