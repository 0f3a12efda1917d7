package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A resize has two steps. The controller allocates the new size when Nomad has reserved enough; see growth.go. The size
// then goes to the agent with the inputs of the containers, and the agent reports what they have.

// The kubelet's reasons of events. The others are "Resize" followed by the reason of a condition.
const reasonResizeStarted, reasonResizeCompleted = "ResizeStarted", "ResizeCompleted"

// allocatedSize is the latest size for which the job with a CreateIndex had room.
type allocatedSize struct {
	size podsize.Size
	job  uint64
}

// observeSize sets p.Resize. A new leader begins with the size that the containers have.
func (c *Controller) observeSize(p *pass.Pass) {
	r := &p.Resize
	if !p.Registered && translate.AllocID(&p.Pod.Status) == "" {
		r.Allocated, r.Actual = podsize.Of(p.Pod), podsize.Of(p.Pod) // the job will have this size
		return
	}
	r.Actual = p.Admitted.Size(p.Pod)
	own := p.Containers[:min(len(p.Containers), len(r.Actual))]
	for i, k := range own {
		if k.State == podview.Running && !k.Run.Size.IsZero() {
			r.Actual[i], r.Error = k.Run.Size.Amounts, cmp.Or(r.Error, k.Run.ResizeError)
		}
	}
	if last := c.sizes.get(p.Pod.UID); last.size != nil && last.job == p.Entry.Job.CreateIndex {
		r.Allocated = last.size
	} else {
		r.Allocated = slices.Clone(r.Actual)
	}
	for i := range r.Actual {
		if i >= len(own) || own[i].State == podview.Waiting || own[i].State == podview.Ended {
			r.Actual[i] = r.Allocated[i]
		}
	}
}

// syncSize allocates the size in the pod's spec if there is room, and keeps Nomad's reservation as large as needed.
func (c *Controller) syncSize(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	r, wanted := &p.Resize, podsize.Of(p.Pod)
	if p.Alloc == nil || p.Ending() {
		r.Pending = p.Admitted.FixedSize(p.Pod)
		r.Deferred, r.Pending = r.Pending == "", cmp.Or(r.Pending, "the pod does not run on a Nomad client")
		return 0, nil
	}
	needed, changed := p.GrowthFor(r.Allocated).Max(p.GrowthFor(r.Actual)), !slices.Equal(wanted, r.Allocated)
	if changed {
		c.sizes.swap(p.Pod.UID, allocatedSize{r.Allocated, p.Entry.Job.CreateIndex})
		c.waitForClients(p.Pod.UID)
		if r.Pending = c.infeasible(p); r.Pending == "" {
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
		c.sizes.swap(p.Pod.UID, allocatedSize{wanted, p.Entry.Job.CreateIndex})
		c.observeSize(p)
		c.markDirty(p.Pod.UID)
		if len(p.Profile.Limits) > 0 {
			c.RequeueWaiting()
		}
	}
	return requeueAfter, err
}

// infeasible returns why the pod can never have the size of its spec, or "".
func (c *Controller) infeasible(p *pass.Pass) string {
	if why := p.Admitted.FixedSize(p.Pod); why != "" {
		return why
	}
	unsized := func(k *podview.Container) bool { return k.Run.Running() && k.Run.Size.IsZero() }
	if c.oldAgent(p) || p.Containers.Any(unsized) {
		return "the pod was started by a Nomad client of an earlier release: upgrade it, and create a new pod"
	}
	client, _ := c.Fleet.Client(p.Alloc.NodeID)
	all := podsize.Reservation{MHz: client.MHz - client.ReservedMHz, MB: client.MemoryMB - client.ReservedMemoryMB}
	if need := translate.Reservation(p.Pod, p.Profile); client.ID != "" && !all.Covers(need) {
		return fmt.Sprintf("Node didn't have enough capacity: the pod needs %d MHz and %d MiB, and Nomad client %s has "+
			"%d MHz and %d MiB", need.MHz, need.MB, client.Name, all.MHz, all.MB)
	}
	return ""
}

// resizeEvents returns the events for a change of the conditions of a resize.
func resizeEvents(old, now *corev1.PodStatus) (out []event) {
	find := func(s *corev1.PodStatus, t corev1.PodConditionType) (c corev1.PodCondition) {
		if i := slices.IndexFunc(s.Conditions, func(c corev1.PodCondition) bool { return c.Type == t }); i >= 0 {
			c = s.Conditions[i]
		}
		return c
	}
	switch was, is := find(old, corev1.PodResizeInProgress), find(now, corev1.PodResizeInProgress); {
	case was.Type == "" && is.Type != "":
		out = append(out, event{corev1.EventTypeNormal, reasonResizeStarted, "Pod resize started"})
	case was.Type != "" && is.Type == "":
		out = append(out, event{corev1.EventTypeNormal, reasonResizeCompleted, "Pod resize completed"})
	}
	for _, t := range []corev1.PodConditionType{corev1.PodResizePending, corev1.PodResizeInProgress} {
		if c := find(now, t); c.Reason != "" && c.Reason != find(old, t).Reason {
			out = append(out, event{corev1.EventTypeWarning, "Resize" + c.Reason, c.Message})
		}
	}
	return out
}
