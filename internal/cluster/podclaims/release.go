package podclaims

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// Only its client or an operator can say that a pod no longer writes. Neither time counts, nor the absence of the Pod
// object, the job, the allocation or the client.

// goneRetry is how often the Keeper looks at a reservation on a vanished client for which no pod waits.
const goneRetry = 10 * time.Minute

// Keep stores or releases the reservation of a pod, which may be nil. entry is as Nomad reports it.
func (k *Keeper) Keep(
	ctx context.Context, uid types.UID, pod *corev1.Pod, entry allocs.Entry,
) (retryAfter time.Duration, err error) {
	h, held := k.Ledger.Get(uid)
	if !held {
		return 0, nil
	}
	ending := pod == nil || podview.Finished(pod) || pod.DeletionTimestamp != nil
	if h.Allocation == "" {
		// A job that fits nowhere must not keep out a pod that does.
		idle := entry.Unplaced != "" && NeedsFiles(entry.Job, h.VM)
		if len(podview.LiveAll(entry)) == 0 && (ending || idle || len(entry.Allocs) > 0) {
			k.Ledger.Cancel(uid)
		}
		return 0, nil
	}
	if h.Client == "" { // Nomad has lost the job and the client, so only the pod tells when an operator gives up
		back := slices.ContainsFunc(entry.Allocs, func(a *api.Allocation) bool { return a.ID == h.Allocation })
		if pod == nil || podview.Finished(pod) || back {
			k.Ledger.Release(uid, h.Allocation)
		}
		return 0, nil
	}
	if !k.record(uid).ended {
		ended, retryAfter, err := k.ended(ctx, h, entry, ending)
		if err != nil {
			return retryAfter, err
		}
		if !ended {
			return retryAfter, k.store(ctx, h)
		}
		k.update(uid, func(r *record) { r.ended = true })
	}
	if err := k.erase(ctx, h); err != nil {
		return 0, err
	}
	k.Ledger.Release(uid, h.Allocation)
	return 0, nil
}

// ended reports whether the allocation of a reservation can no longer write.
func (k *Keeper) ended(
	ctx context.Context, h reservation.Holder, entry allocs.Entry, ending bool,
) (ended bool, retryAfter time.Duration, err error) {
	client, gone := k.Fleet.Client(h.Client)
	if gone {
		if !h.Portable() || k.Fleet.Purged(h.Client) { // a client that returns has locks for its own volumes
			return true, 0, nil
		}
		ended, err = k.erased(ctx, h)
		return ended, goneRetry, err
	}
	own := slices.DeleteFunc(slices.Clone(entry.Allocs), func(a *api.Allocation) bool { return a.ID != h.Allocation })
	if len(entry.Allocs) == 0 && !ending && entry.Job.ID != "" && !entry.Job.Stopped {
		return false, 0, nil // the cache lags behind
	}
	listed := len(own) > 0
	reported := listed
	for _, job := range entry.Ephemeral {
		own = append(own, job.Allocs...)
	}
	for _, a := range own {
		if !a.ClientTerminalStatus() && !podview.Lost(a) {
			return false, 0, nil
		}
		reported = reported && !podview.Lost(a)
	}
	reported = k.update(h.UID, func(r *record) { r.reported = r.reported || reported }).reported
	connected := client.Status == api.NodeStatusReady && k.Fleet.AgentConnected(h.Client)
	if !reported && !connected {
		// Without an agent, no other pod starts on that client.
		return !h.Portable() && client.Status == api.NodeStatusReady && client.Agent == "", retry, nil
	}
	if !reported && !k.record(h.UID).blocked {
		if err := k.Agents.BlockStarts(ctx, agents.Pod{Client: h.Client, Allocation: h.Allocation}); err != nil {
			return false, retry, fmt.Errorf("prevent restarts of allocation %s: %w", h.Allocation, err)
		}
		k.update(h.UID, func(r *record) { r.blocked = true })
		return false, retry, nil // the report of a start may be on its way
	}
	// A client that has lost its state can report the end of a container that runs.
	if connected && (!reported || h.Portable()) && k.Agents.PodRuns(h.Client, h.UID) {
		if !listed {
			err = k.stopForgotten(ctx, h)
		}
		return false, retry, err
	}
	return !h.Has(reservation.Mounted) || k.Mounts.unmountedOn(h.UID, h.Client), retry, nil
}

// stopForgotten stops the containers of an allocation that Nomad does not know. Its client would go on running them
// until it gets another allocation.
func (k *Keeper) stopForgotten(ctx context.Context, h reservation.Holder) error {
	r := k.record(h.UID)
	if r.stopped {
		return nil
	}
	_, _, err := k.Nomad.Allocations().Info(h.Allocation, (&api.QueryOptions{Namespace: r.namespace}).WithContext(ctx))
	if connect.NotFound(err) {
		end := k.Clock.Now().Add(podview.GracePeriod(k.Pod(h.UID)))
		err = k.Agents.Stop(ctx, agents.Pod{Client: h.Client, Allocation: h.Allocation}, end)
		k.update(h.UID, func(r *record) { r.stopped = err == nil })
	}
	if err != nil {
		return fmt.Errorf("stop allocation %s: %w", h.Allocation, err)
	}
	return nil
}

// TimeToRelease returns how long the job of an ending pod may outlast the grace period, at whose end the agent kills
// the containers. A drain stops the agent after the last job, and nobody could confirm the unmount then.
func (k *Keeper) TimeToRelease(uid types.UID) time.Duration {
	h, _ := k.Ledger.Get(uid)
	if client, _ := k.Fleet.Client(h.Client); client.Draining && h.Has(reservation.Mounted) {
		return 5 * time.Minute
	}
	return 0
}

// AnchorsClient reports whether a pod's job must not be stopped yet, because it holds shared storage on a
// disconnected client.
//
// The stop could not reach that client. But without such a job, Nomad takes the client for down, and its purge by an
// operator then looks like garbage collection.
func (k *Keeper) AnchorsClient(uid types.UID, entry allocs.Entry) bool {
	h, _ := k.Ledger.Get(uid)
	if !h.Portable() {
		return false
	}
	client, _ := k.Fleet.Client(h.Client)
	return client.Status == api.NodeStatusDisconnected && len(entry.Allocs) == 1 &&
		entry.Allocs[0].ClientStatus == api.AllocClientStatusUnknown &&
		entry.Allocs[0].DesiredStatus == api.AllocDesiredStatusRun
}
