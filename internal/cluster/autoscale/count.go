package autoscale

import (
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// load is a pod, as the calculation sees it.
type load struct {
	pod     *corev1.Pod
	size    size
	runtime translate.Runtime
	// requests is what counts for the limits of the virtual node.
	requests fleet.Requests
	// avoids is nil for most pods.
	avoids *avoidance
	// stuck is true if the pod does not get the room that it seems to have. It then counts for an empty client.
	stuck bool
}

// bin is a client with its pods.
type bin struct {
	// info is nil for a new client, and for one that Nomad has forgotten.
	info *nomadclients.ClientInfo
	free size
	// closed is true if the client takes no pods.
	closed bool
	// picky has those of the loads that avoid others.
	loads, picky []*load
}

func (b *bin) add(l *load) {
	if b.free, b.loads = b.free.minus(l.size), append(b.loads, l); l.avoids != nil {
		b.picky = append(b.picky, l)
	}
}

func (b *bin) conflicts(l *load) bool {
	if l.avoids == nil {
		return slices.ContainsFunc(b.picky, l.conflicts)
	}
	return slices.ContainsFunc(b.loads, l.conflicts)
}

func (b *bin) takes(l *load) bool {
	return !b.closed && b.free.lacks(&l.size) == "" && !b.conflicts(l) && b.runs(l)
}

// problem is the input of the calculation. Empty clients are not part of it: they are as good as new ones.
type problem struct {
	// kept has the clients that must stay.
	kept      []bin
	newClient size
	// waiting has the pods without a client, in the order in which they get a share of the limits.
	waiting []*load
	// own has the pods of the virtual node that have a client.
	own    []*load
	limits corev1.ResourceList
	// maxNodes is the highest number of clients if each has its own Node. It is 0 if they share one.
	maxNodes int
}

// solution gives each waiting pod either a client or a refusal.
type solution struct {
	clients int
	// client is an index of problem.kept, or a higher number for a further client.
	client  map[*load]int
	refusal map[*load]string
}

// solve fills one client after the other, until no pod waits.
func (p *problem) solve() solution {
	s := solution{client: map[*load]int{}, refusal: map[*load]string{}}
	var left []item
	for _, l := range p.admit(s.refusal) {
		left = append(left, item{l, l.size.shape(&p.newClient)})
	}
	candidates := make([]item, 0, len(left))
	for ; s.clients < len(p.kept) || len(left) > 0 && (p.maxNodes == 0 || s.clients < p.maxNodes); s.clients++ {
		b := bin{free: p.newClient}
		if candidates = append(candidates[:0], left...); s.clients < len(p.kept) {
			b = p.kept[s.clients]
			b.loads, b.picky = slices.Clip(b.loads), slices.Clip(b.picky)
			candidates = slices.DeleteFunc(candidates, func(i item) bool { return i.stuck })
		}
		added := p.fill(&b, candidates)
		for _, l := range added {
			s.client[l] = s.clients
		}
		left = slices.DeleteFunc(left, func(i item) bool { return slices.Contains(added, i.load) })
	}
	for _, i := range left {
		s.refusal[i.load] = fmt.Sprintf("the pool would exceed maxClients (%d)", p.maxNodes)
	}
	return s
}

type item struct {
	*load
	shape shape
}

// fill repeatedly adds the pod that is most like the client's free room. Unlike "largest first", this puts pods that
// need much CPU beside those that need much memory. It overwrites candidates.
func (p *problem) fill(b *bin, candidates []item) (added []*load) {
	candidates = slices.DeleteFunc(candidates, func(i item) bool { return !b.takes(i.load) })
	for len(candidates) > 0 {
		room, best, least := b.free.shape(&p.newClient), 0, math.Inf(1)
		for i := range candidates {
			if d := room.distance(&candidates[i].shape); d < least {
				best, least = i, d
			}
		}
		chosen := candidates[best].load
		b.add(chosen)
		added = append(added, chosen)
		candidates = slices.DeleteFunc(candidates, func(i item) bool {
			return i.load == chosen || b.free.lacks(&i.size) != "" || chosen.conflicts(i.load)
		})
	}
	return added
}

// admit returns the waiting pods that a new client would help, and adds the others to refusal.
func (p *problem) admit(refusal map[*load]string) (admitted []*load) {
	var node bin
	var requested fleet.Requests
	for _, l := range p.own {
		node.add(l)
		requested = requested.Plus(l.requests)
	}
	for _, l := range p.waiting {
		if name := p.newClient.lacks(&l.size); name != "" {
			refusal[l] = fmt.Sprintf("the pod needs more %s than one client has (autoscale.resources)", name)
		} else if why := requested.Plus(l.requests).Exceeds(p.limits); why != "" {
			refusal[l] = why
		} else if p.maxNodes == 0 && node.conflicts(l) {
			refusal[l] = "a host port or an anti-affinity keeps the pod off the pool's only Node: set nodePerClient"
		} else {
			node.add(l)
			admitted, requested = append(admitted, l), requested.Plus(l.requests)
		}
	}
	return admitted
}

// peak has the last time at which each number of clients was needed.
type peak map[int]time.Time

// observe adds a number, and returns the highest within a period.
func (p peak) observe(n int, now time.Time, period time.Duration) int {
	p[n] = now
	for old, at := range p {
		if now.Sub(at) > period {
			delete(p, old)
		} else {
			n = max(n, old)
		}
	}
	return n
}
