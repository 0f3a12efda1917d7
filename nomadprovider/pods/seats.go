package pods

import (
	"context"
	"fmt"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// updateSeat tells the Fleet which client the pod uses, and sets p.surplus and p.pressured.
func (c *Controller) updateSeat(p *pass) {
	switch {
	case finished(p.pod), p.alloc != nil && p.alloc.ClientTerminalStatus(), p.alloc == nil && p.entry.Unplaced != "":
		c.releaseSeat(p.pod.UID)
	case p.alloc != nil:
		// Reject only a new pod. A client can have more pods from before the limit was lowered.
		isNew := translate.AllocID(&p.pod.Status) == "" && !c.registrations.get(p.pod.UID).IsZero()
		p.surplus = !c.Fleet.Placed(p.resize.Allocated.Pod(p.pod), p.alloc.NodeID, &p.profile) && isNew
		p.pressured = isNew && c.Fleet.HasDiskPressure(p.alloc.NodeID) && !fleet.Critical(p.pod)
	}
}

func (c *Controller) releaseSeat(uid types.UID) {
	if c.Fleet.Release(uid) {
		c.RequeueWaiting()
	}
}

// countSeats tells the Fleet about the existing pods, before the first new one is placed.
func (c *Controller) countSeats(uids []types.UID) {
	for _, uid := range uids {
		if pod := c.pod(uid); pod != nil {
			entry, registered := c.jobs.Get(uid)
			// The pod's first pass has the same panic, and reports it.
			_ = panics.Catch(func() error { c.updateSeat(c.newPass(pod, entry, registered)); return nil })
		}
	}
}

// withdrawn reports whether [Controller.withdraw] has begun to remove the job. If Nomad has placed the job meanwhile,
// it can be replaced only if it cannot have started without the pod's files.
func (c *Controller) withdrawn(p *pass) bool {
	if p.entry.Job.Stopped && len(p.entry.Allocs) == 0 && room.IsStuck(p.pod) && c.registrations.get(p.pod.UID).IsZero() {
		return true // an earlier leader may have begun
	}
	last := c.withdrawals.get(p.pod.UID)
	return last != 0 && p.entry.Job.CreateIndex <= last &&
		(p.alloc == nil || !p.mayHaveRun() || p.driver == translate.DriverMock) // a mock runs nothing
}

// withdrawIfRoom purges an unplaced job that avoids the wrong clients, or whose pod was resized. A job never
// changes, so the pod needs a new one. Nomad's event for the purge requeues the pod.
func (c *Controller) withdrawIfRoom(ctx context.Context, p *pass) error {
	if p.alloc != nil || p.entry.Unplaced == "" {
		return nil
	}
	c.waitForClients(p.pod.UID)
	_, outdated := sharing{c}.compare(p.pod, p.entry)
	if !outdated && !c.Fleet.RoomAgain(p.pod, p.entry.Failure, &p.profile) && !p.resizedUnplaced() {
		return nil
	}
	return c.withdraw(ctx, p)
}

// withdraw takes the next step to remove a job in which nothing has started. Nomad's events requeue the pod.
func (c *Controller) withdraw(ctx context.Context, p *pass) error {
	job := p.entry.Job
	c.withdrawals.swap(p.pod.UID, job.CreateIndex)
	placed, err := c.stopUnplaced(ctx, job)
	if err != nil || placed && p.alloc == nil || len(liveAll(p.entry)) > 0 {
		return err // two jobs must never run for one pod
	}
	c.projections.forget(p.pod.UID)
	return c.purge(ctx, p.entry)
}

// stopUnplaced stops a job that seems to have no allocation. It reports whether Nomad has placed the job just before.
func (c *Controller) stopUnplaced(ctx context.Context, job allocs.Job) (placed bool, err error) {
	if err := c.stopJob(ctx, job); err != nil {
		return false, err
	}
	list, _, err := c.Nomad.Jobs().Allocations(job.ID, false,
		(&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx))
	if err != nil {
		return false, fmt.Errorf("list the allocations of job %s: %w", job.ID, err)
	}
	return len(list) > 0, nil
}
