package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
)

// A resize has two steps. The controller allocates the new size when Nomad has reserved enough; see growth.go. The size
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
