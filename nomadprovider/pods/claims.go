package pods

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod reserves its claims in two steps, by the rules of package reservation:
//  1. Before it gets a job. This step is only in memory, and gives the job the right client.
//  2. When Nomad has placed the job. This step is stored (claimstore.go), and only then does the agent get the pod's
//     files, without which nothing starts. It is undone only in claimrelease.go.
//
// The second step alone keeps writers apart. If it fails, the pod gets a new job.

// claimRetry is how often the controller looks at a reservation whose end causes no event.
const claimRetry = 2 * time.Second

// needsFiles reports whether a job cannot start without the pod's files. Containers of the first layout can, so they
// keep the reservation of the first step.
func needsFiles(job allocs.Job, vm bool) bool { return vm || job.Layout >= translate.LayoutInputs }

// mayHaveRun reports whether the pod's allocation may have used its volumes.
func (p *pass) mayHaveRun() bool {
	return p.anyStarted() || !needsFiles(p.entry.Job, p.driver == translate.DriverQemu)
}

// holder returns the reservation that a pod needs.
func (c *Controller) holder(p *pass) (h reservation.Holder, usable bool) {
	return reservation.OfPod(p.pod, p.driver == translate.DriverQemu, c.objects.Claims(p.pod))
}

// checkClaims returns whether and where a pod without an allocation may run. It is requeued when that can change.
func (c *Controller) checkClaims(p *pass) (reservation.Holder, reservation.Verdict) {
	if !reservation.HasClaims(p.pod) {
		return reservation.Holder{}, reservation.Verdict{}
	}
	c.waitForClients(p.pod.UID)
	h, _ := c.holder(p)
	v := c.Ledger.Check(h)
	if !v.Wait && v.Other.UID != "" {
		v.Wait = !c.Fleet.Takes(v.Client, &p.profile)
	}
	if h.Client = v.Client; v.Client == "" {
		h.Client = p.profile.Client
	}
	return h, v
}

// reserveClaims takes the first step with the result of [Controller.checkClaims]. It fails if another pod was faster.
func (c *Controller) reserveClaims(h reservation.Holder) bool {
	if h.UID == "" {
		return true
	}
	c.pins.swap(h.UID, &h.Client)
	v := c.Ledger.Reserve(h)
	return !v.Wait && v.Client == h.Client
}

// awaitClaims reports why a pod gets no job.
func (c *Controller) awaitClaims(ctx context.Context, p *pass, v reservation.Verdict) (time.Duration, error) {
	var retry time.Duration
	if v.Other.Allocation != "" && v.Other.UID != p.pod.UID {
		c.enqueue(v.Other.UID) // its client may be back, or an operator may have deleted its record
	}
	if _, gone := c.Fleet.Client(v.Other.Client); gone && v.Other.Allocation != "" {
		retry = claimRetry
	}
	message := v.Reason + c.location(v.Other)
	c.once.FailedMount(p.pod, message)
	return retry, c.reportWaiting(ctx, p, reasonCreating, message)
}

// location continues a sentence about a holder with its client, and with what an operator can do.
func (c *Controller) location(h reservation.Holder) string {
	switch client, gone := c.Fleet.Client(h.Client); {
	case h.UID == "":
		return ""
	case h.Client == "":
		return ", which Nomad has not placed yet"
	case gone && !c.Fleet.Purged(h.Client) && h.Portable() && h.Allocation != "":
		return fmt.Sprintf(" on client %s, which Nomad no longer has. If the machine is off for good, run: "+
			"nomad var purge -namespace=%s %s", h.Client, c.records.get(h.UID).namespace, h.Path(c.Cluster))
	case client.ID == "":
		return ""
	case fleet.Unreachable(client):
		return fmt.Sprintf(" on Nomad client %s, which is unreachable. If the machine is off for good, run: %s",
			client.Name, declareGone(client.ID))
	case client.Agent == "" && !client.Eligible:
		return fmt.Sprintf(" on Nomad client %s, where no agent runs that could release it. To start the agent, run: "+
			"nomad node eligibility -enable %s", client.Name, client.ID)
	default:
		return " on Nomad client " + client.Name
	}
}

// syncClaims takes the second step for a pod with a job. If proceed is false, the pod must not get its files.
func (c *Controller) syncClaims(ctx context.Context, p *pass) (proceed bool, err error) {
	uid := p.pod.UID
	if !reservation.HasClaims(p.pod) {
		return true, nil
	}
	if p.alloc == nil {
		if p.entry.Unplaced != "" && c.pinOutdated(p) {
			return false, c.withdraw(ctx, p)
		}
		return true, nil
	}
	started := p.mayHaveRun() || translate.AllocID(&p.pod.Status) == p.alloc.ID
	h, _ := c.Ledger.Get(uid)
	switch {
	case h.Allocation == p.alloc.ID:
		return started || c.records.get(uid).stored, nil // otherwise, keepClaims has failed, and is retried
	case p.alloc.ClientTerminalStatus():
		return true, nil
	case h.Allocation != "" || !c.objects.Watch(c.runCtx, p.pod):
		return false, nil // keepClaims or c.objects requeues the pod
	}
	h, usable := c.holder(p)
	h.Client, h.Allocation = p.alloc.NodeID, p.alloc.ID
	if started {
		c.Ledger.Adopt(h)
	} else if !usable || c.Ledger.Reserve(h).Wait {
		return false, c.withdraw(ctx, p)
	}
	c.records.swap(uid, claimRecord{namespace: p.entry.Job.Namespace})
	err = c.storeClaims(ctx, h)
	return err == nil, err
}

// pinOutdated reports whether a job that Nomad cannot place requires another client than a new job would. A new leader
// does not know, and so replaces the job once.
func (c *Controller) pinOutdated(p *pass) bool {
	if !c.objects.Watch(c.runCtx, p.pod) {
		return false
	}
	h, v := c.checkClaims(p)
	if v.Reason != "" {
		c.once.FailedMount(p.pod, v.Reason+c.location(v.Other))
	}
	if _, usable := c.holder(p); v.Wait || !usable || p.profile.Client != "" {
		return false
	}
	pin := c.pins.get(p.pod.UID)
	return pin == nil || *pin != h.Client
}

// waitForClients marks the pod as waiting for a suitable Nomad client. The next call of [Controller.RequeueWaiting]
// requeues the pod.
func (c *Controller) waitForClients(uid types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting[uid] = struct{}{}
}

// RequeueWaiting requeues the pods that wait for a claim, or for a Nomad client with their host volume.
func (c *Controller) RequeueWaiting() {
	c.mu.Lock()
	uids := slices.Collect(maps.Keys(c.waiting))
	clear(c.waiting)
	c.mu.Unlock()
	for _, uid := range uids {
		c.enqueue(uid)
	}
}
