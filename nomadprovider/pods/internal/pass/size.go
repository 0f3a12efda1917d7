package pass

import (
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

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
