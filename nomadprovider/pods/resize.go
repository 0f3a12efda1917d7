package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// A resize has two steps. The controller allocates the new size when Nomad has reserved enough; see growth.go. The size
// then goes to the agent with the inputs of the containers, and the agent reports what they have.

// syncSize allocates the size in the pod's spec if there is room, and keeps Nomad's reservation as large as needed.
func (c *Controller) syncSize(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	r, wanted := &p.Resize, podsize.Of(p.Pod)
	if p.Alloc == nil || p.Ending() {
		r.Pending = p.Admitted.FixedSize(p.Pod)
		r.Deferred, r.Pending = r.Pending == "", cmp.Or(r.Pending, "the pod does not run on a Nomad client")
		return 0, nil
	}
	allocate := func(size podsize.Size) pass.AllocatedSize {
		allocated := pass.AllocatedSize{Size: size, Job: p.Entry.Job.CreateIndex}
		return c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Size = allocated }).Size
	}
	needed, changed := p.GrowthFor(r.Allocated).Max(p.GrowthFor(r.Actual)), !slices.Equal(wanted, r.Allocated)
	if changed {
		allocate(r.Allocated)
		c.queue.waitForClients(p.Pod.UID)
		if r.Pending = p.Infeasible(); r.Pending == "" {
			r.Deferred, r.Pending = true, c.Fleet.RefusesResize(p.Pod, &p.Profile)
		}
		if r.Pending == "" {
			needed = needed.Max(p.GrowthFor(wanted))
		}
	}
	held, requeueAfter, err := c.reserveGrowth(ctx, p, needed)
	if !changed || r.Pending != "" {
		return requeueAfter, err
	}
	switch more := p.GrowthFor(wanted).Beyond(held); {
	case more == podsize.Reservation{}:
		r.Pending = c.Fleet.Resize(p.Pod, &p.Profile)
	case err != nil:
		r.Pending = pass.Truncate(err.Error(), 900)
	default:
		r.Pending = fmt.Sprintf("Nomad has not reserved another %d MHz and %d MiB on client %s: it may be full or ineligible",
			more.MHz, more.MB, p.Alloc.NodeName)
	}
	if r.Pending == "" {
		p.SetSize(allocate(wanted))
		c.deliverer.markDirty(p.Pod.UID)
		if len(p.Profile.Limits) > 0 {
			c.queue.requeueWaiting()
		}
	}
	return requeueAfter, err
}
