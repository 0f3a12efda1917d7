package pods

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// updateSeat tells the Fleet which client the pod uses. It sets p.Surplus and p.Pressured, and adds to Nomad's reason
// for an unplaced job what only we know.
func (c *Controller) updateSeat(p *pass.Pass) {
	if p.Entry.Unplaced != "" {
		p.Entry.Unplaced += c.Fleet.Explain(p.Current, p.Entry.Failure, &p.Profile)
	}
	if avoidsClient(p.Entry) {
		p.Entry.Unplaced += "; a client keeps its room for another pod for some seconds"
	}
	switch {
	case p.Alloc == nil && pass.LostAllocation(p.Pod, p.Entry): // its containers may still run
	case finished(p.Pod), p.Alloc != nil && p.Alloc.ClientTerminalStatus(), p.Alloc == nil && p.Entry.Unplaced != "":
		c.releaseSeat(p.Pod.UID)
	case p.Alloc != nil:
		// Reject only a new pod. A client can have more pods from before the limit was lowered.
		isNew := translate.AllocID(&p.Pod.Status) == "" && !p.Marks.Registered.IsZero()
		p.Surplus = !c.Fleet.Placed(p.Resize.Allocated.Pod(p.Pod), p.Alloc.NodeID, &p.Profile) && isNew
		p.Pressured = isNew && c.Fleet.HasDiskPressure(p.Alloc.NodeID) && !fleet.Critical(p.Pod)
	}
}

func (c *Controller) releaseSeat(uid types.UID) {
	if c.Fleet.Release(uid) {
		c.queue.requeueWaiting()
	}
}

// countSeats tells the Fleet about the existing pods, before the first new one is placed.
func (c *Controller) countSeats(uids []types.UID) {
	for _, uid := range uids {
		if pod := c.pods.get(uid); pod != nil {
			entry, registered := c.jobs.Get(uid)
			// The pod's first pass has the same panic, and reports it.
			_ = panics.Catch(func() error { c.updateSeat(c.observer.observe(pod, entry, registered)); return nil })
		}
	}
}

// withdrawIfRoom purges an unplaced job that avoids the wrong clients, or whose pod was resized. A job never
// changes, so the pod needs a new one. Nomad's event for the purge requeues the pod.
func (c *Controller) withdrawIfRoom(ctx context.Context, p *pass.Pass) error {
	if p.Alloc != nil || p.Entry.Unplaced == "" {
		return nil
	}
	c.queue.waitForClients(p.Pod.UID)
	_, outdated := sharing{c}.compare(p.Pod, p.Entry)
	switch {
	case outdated || c.Fleet.RoomAgain(p.Pod, p.Entry.Failure, &p.Profile):
		return c.withdraw(ctx, p, pass.Because("RoomChanged", "Other clients have room for the pod now"))
	case p.ResizedUnplaced():
		return c.withdraw(ctx, p, pass.Because("Resized", "The pod has another size now"))
	}
	return nil
}

// withdraw takes the next step to remove a job in which nothing has started. Nomad's events requeue the pod.
func (c *Controller) withdraw(ctx context.Context, p *pass.Pass, why pass.Cause) error {
	job := p.Entry.Job
	if m, _ := p.LacksMachineType(); m != p.Marks.MachineType {
		c.marks.Update(p.Pod.UID, func(marks *pass.Marks) { marks.MachineType = m })
		c.Recorder.Event(p.Pod, corev1.EventTypeNormal, why.Reason, why.Message)
	}
	if !p.WithdrawalRecorded() { // a new leader would take the stop for somebody else's, and fail the pod
		if err := c.status.Patch(ctx, p, p.WithdrawnStatus(why)); err != nil {
			return err
		}
	}
	c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Withdrawn = job.CreateIndex })
	placed, err := c.jobs.StopUnplaced(ctx, job)
	if err != nil || placed && p.Alloc == nil || len(liveAll(p.Entry)) > 0 {
		return err // two jobs must never run for one pod
	}
	c.deliverer.startOver(p.Pod.UID)
	return c.jobs.Purge(ctx, p.Entry)
}
