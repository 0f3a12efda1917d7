package pods

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The controller tells the agent which volumes to mount for a pod, and when to unmount them. No pass waits for either.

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

// cancel ends the requests. The agents go on.
func (u unmounts) cancel() {
	for _, request := range u.clients {
		request.end()
	}
}

// ephemeralAllocs returns the sorted IDs of the active allocations of the pod's ephemeral containers.
func (p *pass) ephemeralAllocs() (ids []string) {
	for _, job := range p.entry.Ephemeral {
		for _, a := range live(job) {
			ids = append(ids, a.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

func (c *Controller) needsMounts(p *pass) bool {
	return len(p.admitted.Mounts) > 0 && p.alloc != nil && !p.alloc.ClientTerminalStatus() && !p.entry.Job.Stopped &&
		!c.unmounts.get(p.pod.UID).allocs[p.alloc.ID]
}

// mountsDue reports whether the agent needs a request although no object has changed.
func (c *Controller) mountsDue(p *pass) bool {
	if !c.needsMounts(p) {
		return false
	}
	sent := c.sentTo(p).Mounts
	return sent.Sum == [sha256.Size]byte{} || !slices.Equal(sent.Ephemeral, p.ephemeralAllocs())
}

// sendMounts sends the pod's volumes to the agent, unless it has them.
func (c *Controller) sendMounts(ctx context.Context, p *pass, in translate.Inputs) error {
	if !c.needsMounts(p) {
		return nil
	}
	request := p.admitted.MountRequest(p.pod, in)
	request.Ephemeral = p.ephemeralAllocs()
	c.objects.AddMountSecrets(c.runCtx, p.pod, request.Volumes)
	body, _ := json.Marshal(request) // the type always marshals
	// Record it first, so that a new connection of the agent during the request makes it due again.
	now := podagents.Mounts{Ephemeral: request.Ephemeral, Sum: sha256.Sum256(body)}
	var sent podagents.Mounts
	c.sent.Update(p.pod.UID, p.alloc.ID, func(r *podagents.Record) { sent, r.Mounts = r.Mounts, now })
	if sent.Sum == now.Sum {
		return nil
	}
	c.unmounts.swap(p.pod.UID, unmounts{}).cancel() // they were about an earlier job of the pod
	if err := c.agents.Mount(ctx, p.agentPod(), body); err != nil {
		c.sent.Update(p.pod.UID, p.alloc.ID, func(r *podagents.Record) { r.Mounts = podagents.Mounts{} })
		return fmt.Errorf("mount the pod's volumes: %w", err)
	}
	return nil
}

// unmounted reports whether the shared volumes of a pod are unmounted. If not, it asks for that, and the pod is
// requeued afterwards. Call it only when no container of the pod runs.
func (c *Controller) unmounted(uid types.UID, entry allocs.Entry) bool {
	record, _ := admission.Parse(entry.Job.Admission) // a job without a record has no mounts
	if !slices.ContainsFunc(record.Mounts, podmount.IsShared) {
		return true
	}
	all := true
	for _, a := range entry.Allocs {
		c.unmounts.update(uid, func(u *unmounts) { u.allocs = with(u.allocs, a.ID, true) })
		all = (c.unmountedOn(uid, a.NodeID) || c.lacksAgent(a.NodeID)) && all
	}
	return all
}

// unmountedOn is like [Controller.unmounted] for one client, but only the answer of its agent counts.
func (c *Controller) unmountedOn(uid types.UID, client string) (done bool) {
	c.unmounts.update(uid, func(u *unmounts) {
		if request, asked := u.clients[client]; asked {
			done = request.answered.Load()
			return
		}
		ctx, end := context.WithCancel(c.runCtx)
		request := unmount{&atomic.Bool{}, end}
		u.clients = with(u.clients, client, request)
		go func() {
			defer end()
			for lacked := false; c.agents.Unmount(ctx, client, uid) != nil; {
				if lacks := c.lacksAgent(client); lacks != lacked {
					lacked = lacks
					c.enqueue(uid)
				}
				if !timeutil.Sleep(ctx, time.Second) {
					return
				}
			}
			request.answered.Store(true)
			c.enqueue(uid)
		}()
	})
	return done
}

// lacksAgent reports whether no agent will answer for a client: the client is gone, or a drain has stopped its system
// jobs. A later agent removes the mounts that are left. Nothing writes to them.
func (c *Controller) lacksAgent(id string) bool {
	client, gone := c.Fleet.Client(id)
	return gone || client.Status == api.NodeStatusReady && client.Agent == "" && !c.Fleet.AgentConnected(id)
}

// unmountsFirst reports whether the job of a pod whose containers have ended must wait for the unmount. After the last
// such job, a drain stops the agent and the plugins.
func (c *Controller) unmountsFirst(p *pass) bool {
	client, _ := c.Fleet.Client(p.alloc.NodeID)
	return client.Draining && len(p.ephemeralAllocs()) == 0 && !c.unmounted(p.pod.UID, p.entry)
}

// lostMount says which mount of a pod has died, or returns "".
func (p *pass) lostMount() string {
	for _, k := range p.containers {
		if k.Run.LostMount != "" && !p.alloc.ClientTerminalStatus() && !p.entry.Job.Stopped {
			return k.Run.LostMount
		}
	}
	return ""
}
