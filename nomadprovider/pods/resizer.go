package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A resize has two steps. The controller allocates the new size when Nomad has reserved enough. The size
// then goes to the agent with the inputs of the containers, and the agent reports what they have.

// resizer changes the size of running pods.
type resizer struct {
	fleet     *fleet.Fleet
	cluster   string
	jobs      *jobs.Jobs
	queue     *queue
	marks     *perpod.Map[pass.Marks]
	deliverer *deliverer

	growths perpod.Map[growthJob]
}

func (rz *resizer) forget(uid types.UID) {
	rz.growths.Forget(uid)
}

// syncSize allocates the size in the pod's spec if there is room, and keeps Nomad's reservation as large as needed.
func (rz *resizer) syncSize(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	r, wanted := &p.Resize, podsize.Of(p.Pod)
	if p.Alloc == nil || p.Ending() {
		r.Pending = p.Admitted.FixedSize(p.Pod)
		r.Deferred, r.Pending = r.Pending == "", cmp.Or(r.Pending, "the pod does not run on a Nomad client")
		return 0, nil
	}
	allocate := func(size podsize.Size) pass.AllocatedSize {
		allocated := pass.AllocatedSize{Size: size, Job: p.Entry.Job.CreateIndex}
		return rz.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Size = allocated }).Size
	}
	needed, changed := p.GrowthFor(r.Allocated).Max(p.GrowthFor(r.Actual)), !slices.Equal(wanted, r.Allocated)
	if changed {
		allocate(r.Allocated)
		rz.queue.waitForClients(p.Pod.UID)
		if r.Pending = p.Infeasible(); r.Pending == "" {
			r.Deferred, r.Pending = true, rz.fleet.RefusesResize(p.Pod, &p.Profile)
		}
		if r.Pending == "" {
			needed = needed.Max(p.GrowthFor(wanted))
		}
	}
	held, requeueAfter, err := rz.reserveGrowth(ctx, p, needed)
	if !changed || r.Pending != "" {
		return requeueAfter, err
	}
	switch more := p.GrowthFor(wanted).Beyond(held); {
	case more == podsize.Reservation{}:
		r.Pending = rz.fleet.Resize(p.Pod, &p.Profile)
	case err != nil:
		r.Pending = pass.Truncate(err.Error(), 900)
	default:
		r.Pending = fmt.Sprintf("Nomad has not reserved another %d MHz and %d MiB on client %s: it may be full or ineligible",
			more.MHz, more.MB, p.Alloc.NodeName)
	}
	if r.Pending == "" {
		p.SetSize(allocate(wanted))
		rz.deliverer.markDirty(p.Pod.UID)
		if len(p.Profile.Limits) > 0 {
			rz.queue.requeueWaiting()
		}
	}
	return requeueAfter, err
}

// A second job reserves what a resized pod needs beyond its own job. It is the only job that the controller changes.
// Nomad replaces its allocation in one step, and keeps the old one while the new one does not fit.

// growthPatience is how long the status waits for Nomad, before it calls a resize deferred.
const growthPatience = time.Second

// growthJob is what the controller knows of that job.
type growthJob struct {
	// asked is the amount of the latest registration by this process.
	asked podsize.Reservation
	at    time.Time
	// held is what an allocation reserves.
	held  podsize.Reservation
	alloc string
}

// reserveGrowth asks Nomad for an amount, and returns how much of it is reserved now.
func (rz *resizer) reserveGrowth(
	ctx context.Context, p *pass.Pass, amount podsize.Reservation,
) (held podsize.Reservation, requeueAfter time.Duration, err error) {
	if amount == held {
		return held, 0, rz.releaseGrowth(ctx, p)
	}
	g, entry := rz.growths.Get(p.Pod.UID), p.Entry.Ephemeral[podsize.GrowthName]
	defer func() { rz.growths.Swap(p.Pod.UID, g) }()
	for _, a := range live(entry) {
		if a.DesiredStatus != api.AllocDesiredStatusRun || a.NodeID != p.Alloc.NodeID || entry.Job.Stopped {
			continue
		}
		if g.alloc != a.ID {
			if held, err = rz.jobs.ReservedBy(ctx, a); err != nil {
				return held, 0, err
			}
			g.held, g.alloc = held, a.ID
		}
		held = g.held
	}
	// A registration also makes Nomad try again; see [placer.evaluateAgain].
	pause := evaluationInterval
	if entry.Job.ID == "" || entry.Job.Stopped {
		pause = evaluationPause
	}
	if g.asked != amount || !held.Covers(amount) && p.Now.Sub(g.at) >= pause {
		job := translate.GrowthJob(p.Pod, p.Alloc.NodeID, amount, translate.Inputs{Cluster: rz.cluster, Node: p.Profile})
		if err := rz.jobs.Update(ctx, p.Entry.Job.Namespace, job); err != nil {
			g.asked = podsize.Reservation{} // Nomad may have taken it
			return held, 0, err
		}
		g.asked, g.at = amount, p.Now
	}
	if !held.Covers(amount) {
		requeueAfter = g.at.Add(pause).Sub(p.Now)
	}
	return held, requeueAfter, nil
}

// releaseUnusedGrowth stops the job if the pod cannot run in its allocation any more.
func (rz *resizer) releaseUnusedGrowth(ctx context.Context, p *pass.Pass) error {
	if finished(p.Pod) || !p.Registered || p.Alloc != nil && p.Alloc.ClientTerminalStatus() {
		return rz.releaseGrowth(ctx, p)
	}
	return nil
}

// releaseGrowth stops the job. It is purged with the pod's.
func (rz *resizer) releaseGrowth(ctx context.Context, p *pass.Pass) error {
	rz.growths.Forget(p.Pod.UID)
	if entry := p.Entry.Ephemeral[podsize.GrowthName]; entry.Job.ID != "" {
		return rz.jobs.Stop(ctx, entry.Job)
	}
	return nil
}

// growthDelay returns how long the status should still wait for Nomad.
func (rz *resizer) growthDelay(p *pass.Pass) time.Duration {
	if p.Resize.Pending == "" {
		return 0
	}
	return max(0, rz.growths.Get(p.Pod.UID).at.Add(growthPatience).Sub(p.Now))
}
