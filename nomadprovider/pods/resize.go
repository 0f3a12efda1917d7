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

// observeSize sets p.resize. A new leader begins with the size that the containers have.
func (c *Controller) observeSize(p *pass) {
	r := &p.resize
	if !p.registered && translate.AllocID(&p.pod.Status) == "" {
		r.Allocated, r.Actual = podsize.Of(p.pod), podsize.Of(p.pod) // the job will have this size
		return
	}
	r.Actual = p.admitted.Size(p.pod)
	own := p.containers[:min(len(p.containers), len(r.Actual))]
	for i, k := range own {
		if k.State == podview.Running && !k.Run.Size.IsZero() {
			r.Actual[i], r.Error = k.Run.Size.Amounts, cmp.Or(r.Error, k.Run.ResizeError)
		}
	}
	if last := c.sizes.get(p.pod.UID); last.size != nil && last.job == p.entry.Job.CreateIndex {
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

// growthFor returns what a size needs beyond the pod's own job.
func (p *pass) growthFor(size podsize.Size) podsize.Reservation {
	s := p.admitted.Sizing
	if s == nil || slices.Equal(size, s.First) {
		return podsize.Reservation{}
	}
	return translate.Reservation(size.Pod(p.pod), p.profile).Beyond(s.Reserved)
}

// resizedUnplaced reports whether the pod waits for a client with a size that it no longer asks for.
func (p *pass) resizedUnplaced() bool {
	return p.admitted.Sizing != nil && !slices.Equal(p.admitted.Sizing.First, podsize.Of(p.pod))
}

// syncSize allocates the size in the pod's spec if there is room, and keeps Nomad's reservation as large as needed.
func (c *Controller) syncSize(ctx context.Context, p *pass) (requeueAfter time.Duration, err error) {
	r, wanted := &p.resize, podsize.Of(p.pod)
	if p.alloc == nil || p.ending() {
		r.Pending = p.admitted.FixedSize(p.pod)
		r.Deferred, r.Pending = r.Pending == "", cmp.Or(r.Pending, "the pod does not run on a Nomad client")
		return 0, nil
	}
	needed, changed := p.growthFor(r.Allocated).Max(p.growthFor(r.Actual)), !slices.Equal(wanted, r.Allocated)
	if changed {
		c.sizes.swap(p.pod.UID, allocatedSize{r.Allocated, p.entry.Job.CreateIndex})
		c.waitForClients(p.pod.UID)
		if r.Pending = c.infeasible(p); r.Pending == "" {
			r.Deferred, r.Pending = true, c.Fleet.RefusesResize(p.pod, &p.profile)
		}
		if r.Pending == "" {
			needed = needed.Max(p.growthFor(wanted))
		}
	}
	held, requeueAfter, err := c.reserveGrowth(ctx, p, needed)
	if !changed || r.Pending != "" {
		return requeueAfter, err
	}
	switch more := p.growthFor(wanted).Beyond(held); {
	case more == podsize.Reservation{}:
		r.Pending = c.Fleet.Resize(p.pod, &p.profile)
	case err != nil:
		r.Pending = truncate(err.Error(), 900)
	default:
		r.Pending = fmt.Sprintf("Nomad has not reserved another %d MHz and %d MiB on client %s: it may be full or ineligible",
			more.MHz, more.MB, p.alloc.NodeName)
	}
	if r.Pending == "" {
		c.sizes.swap(p.pod.UID, allocatedSize{wanted, p.entry.Job.CreateIndex})
		c.observeSize(p)
		c.markDirty(p.pod.UID)
		if len(p.profile.Limits) > 0 {
			c.RequeueWaiting()
		}
	}
	return requeueAfter, err
}

// infeasible returns why the pod can never have the size of its spec, or "".
func (c *Controller) infeasible(p *pass) string {
	if why := p.admitted.FixedSize(p.pod); why != "" {
		return why
	}
	unsized := func(k *podview.Container) bool { return k.Run.Running() && k.Run.Size.IsZero() }
	if c.oldAgent(p) || p.containers.Any(unsized) {
		return "the pod was started by a Nomad client of an earlier release: upgrade it, and create a new pod"
	}
	client, _ := c.Fleet.Client(p.alloc.NodeID)
	all := podsize.Reservation{MHz: client.MHz - client.ReservedMHz, MB: client.MemoryMB - client.ReservedMemoryMB}
	if need := translate.Reservation(p.pod, p.profile); client.ID != "" && !all.Covers(need) {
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
