package pass

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// AllocatedSize is the latest size for which the job with a CreateIndex had room.
type AllocatedSize struct {
	Size podsize.Size
	Job  uint64
}

// SetSize sets p.Resize. A new leader begins with the size that the containers have.
func (p *Pass) SetSize(last AllocatedSize) {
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
	if last.Size != nil && last.Job == p.Entry.Job.CreateIndex {
		r.Allocated = last.Size
	} else {
		r.Allocated = slices.Clone(r.Actual)
	}
	for i := range r.Actual {
		if i >= len(own) || own[i].State == podview.Waiting || own[i].State == podview.Ended {
			r.Actual[i] = r.Allocated[i]
		}
	}
}

// GrowthFor returns what a size needs beyond the pod's own job.
func (p *Pass) GrowthFor(size podsize.Size) podsize.Reservation {
	s := p.Admitted.Sizing
	if s == nil || slices.Equal(size, s.First) {
		return podsize.Reservation{}
	}
	return translate.Reservation(size.Pod(p.Pod), p.Profile).Beyond(s.Reserved)
}

// ResizedUnplaced reports whether the pod waits for a client with a size that it no longer asks for.
func (p *Pass) ResizedUnplaced() bool {
	return p.Admitted.Sizing != nil && !slices.Equal(p.Admitted.Sizing.First, podsize.Of(p.Pod))
}

// Infeasible returns why the pod can never have the size of its spec, or "".
func (p *Pass) Infeasible() string {
	if why := p.Admitted.FixedSize(p.Pod); why != "" {
		return why
	}
	unsized := func(k *podview.Container) bool { return k.Run.Running() && k.Run.Size.IsZero() }
	if p.oldAgent() || p.Containers.Any(unsized) {
		return "the pod was started by a Nomad client of an earlier release: upgrade it, and create a new pod"
	}
	client := &p.Client
	all := podsize.Reservation{MHz: client.MHz - client.ReservedMHz, MB: client.MemoryMB - client.ReservedMemoryMB}
	if need := translate.Reservation(p.Pod, p.Profile); client.ID != "" && !all.Covers(need) {
		return fmt.Sprintf("Node didn't have enough capacity: the pod needs %d MHz and %d MiB, and Nomad client %s has "+
			"%d MHz and %d MiB", need.MHz, need.MB, client.Name, all.MHz, all.MB)
	}
	return ""
}
