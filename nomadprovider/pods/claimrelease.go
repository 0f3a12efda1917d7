package pods

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Only its client or an operator can say that a pod no longer writes. Neither time counts, nor the absence of the Pod
// object, the job, the allocation or the client.

// goneRetry is how often the controller looks at a reservation on a vanished client for which no pod waits.
const goneRetry = 10 * time.Minute

// keepClaims stores or releases the reservation of a pod, which may be nil. entry is as Nomad reports it.
func (c *Controller) keepClaims(
	ctx context.Context, uid types.UID, pod *corev1.Pod, entry allocs.Entry,
) (retryAfter time.Duration, err error) {
	h, held := c.Ledger.Get(uid)
	if !held {
		return 0, nil
	}
	ending := pod == nil || finished(pod) || pod.DeletionTimestamp != nil
	if h.Allocation == "" {
		// A job that fits nowhere must not keep out a pod that does.
		idle := entry.Unplaced != "" && needsFiles(entry.Job, h.VM)
		if len(liveAll(entry)) == 0 && (ending || idle || len(entry.Allocs) > 0) {
			c.Ledger.Cancel(uid)
		}
		return 0, nil
	}
	if !c.records.get(uid).ended {
		ended, retryAfter, err := c.claimsEnded(ctx, h, entry, ending)
		if err != nil {
			return retryAfter, err
		}
		if !ended {
			return retryAfter, c.storeClaims(ctx, h)
		}
		c.records.update(uid, func(r *claimRecord) { r.ended = true })
	}
	if err := c.deleteClaims(ctx, h); err != nil {
		return 0, err
	}
	c.Ledger.Release(uid, h.Allocation)
	return 0, nil
}

// claimsEnded reports whether the allocation of a reservation can no longer write.
func (c *Controller) claimsEnded(
	ctx context.Context, h reservation.Holder, entry allocs.Entry, ending bool,
) (ended bool, retryAfter time.Duration, err error) {
	client, gone := c.Fleet.Client(h.Client)
	if gone {
		if !h.Portable() || c.Fleet.Purged(h.Client) { // a client that returns has locks for its own volumes
			return true, 0, nil
		}
		ended, err = c.claimsDeleted(ctx, h)
		return ended, goneRetry, err
	}
	own := slices.DeleteFunc(slices.Clone(entry.Allocs), func(a *api.Allocation) bool { return a.ID != h.Allocation })
	if len(entry.Allocs) == 0 && !ending && entry.Job.ID != "" && !entry.Job.Stopped {
		return false, 0, nil // the cache lags behind
	}
	reported := len(own) > 0
	for _, job := range entry.Ephemeral {
		own = append(own, job.Allocs...)
	}
	for _, a := range own {
		if !a.ClientTerminalStatus() && !podview.Lost(a) {
			return false, 0, nil
		}
		reported = reported && !podview.Lost(a)
	}
	reported = c.records.update(h.UID, func(r *claimRecord) { r.reported = r.reported || reported }).reported
	connected := client.Status == api.NodeStatusReady && c.Fleet.AgentConnected(h.Client)
	if !reported && !connected {
		// Without an agent, no other pod starts on that client.
		return !h.Portable() && client.Status == api.NodeStatusReady && client.Agent == "", claimRetry, nil
	}
	if !reported && !c.records.get(h.UID).blocked {
		if err := c.agents.BlockStarts(ctx, agents.Pod{Client: h.Client, Allocation: h.Allocation}); err != nil {
			return false, claimRetry, fmt.Errorf("prevent restarts of allocation %s: %w", h.Allocation, err)
		}
		c.records.update(h.UID, func(r *claimRecord) { r.blocked = true })
		return false, claimRetry, nil // the report of a start may be on its way
	}
	// A client that has lost its state can report the end of a container that runs.
	if connected && (!reported || h.Portable()) && c.agents.PodRuns(h.Client, h.UID) {
		return false, claimRetry, nil
	}
	return !h.Has(reservation.Mounted) || c.unmountedOn(h.UID, h.Client), claimRetry, nil
}

// timeToRelease returns how long the job of an ending pod may outlast the grace period, at whose end the agent kills
// the containers. A drain stops the agent after the last job, and nobody could confirm the unmount then.
func (c *Controller) timeToRelease(p *pass) time.Duration {
	h, _ := c.Ledger.Get(p.pod.UID)
	if client, _ := c.Fleet.Client(h.Client); client.Draining && h.Has(reservation.Mounted) {
		return 5 * time.Minute
	}
	return 0
}

// anchorsClient reports whether a job must not be stopped yet, because it holds shared storage on a disconnected
// client. The stop could not reach that client. But without such a job, Nomad takes the client for down, and its purge
// by an operator then looks like garbage collection.
func (c *Controller) anchorsClient(job allocs.Job) bool {
	uid, _ := translate.PodUID(c.Cluster, job.ID)
	h, _ := c.Ledger.Get(uid)
	if !h.Portable() {
		return false
	}
	entry, _ := c.jobs.Get(uid)
	client, _ := c.Fleet.Client(h.Client)
	return client.Status == api.NodeStatusDisconnected && len(entry.Allocs) == 1 &&
		entry.Allocs[0].ClientStatus == api.AllocClientStatusUnknown &&
		entry.Allocs[0].DesiredStatus == api.AllocDesiredStatusRun
}
