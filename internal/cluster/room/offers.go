package room

import (
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
)

// Offers has the allocatable resources of the Nodes of clients. A nil Offers has none.
type Offers struct {
	missed signal
	// plain is a pod without requests.
	plain       *pod
	invitations invitations

	mu    sync.Mutex
	nodes map[string]*offered
}

type offered struct {
	// urged is the offer at the last signal.
	now, urged offer
	changed    signal
}

type offer struct {
	amounts
	client  string
	devices map[string]int64
	// others is [place.others], and left is [place.left].
	others, left amounts
}

func newOffers(missed signal) *Offers {
	plain := newPod(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "plain"}}}})
	return &Offers{missed: missed, plain: plain, nodes: map[string]*offered{}}
}

func (o *Offers) ofLocked(node string) *offered {
	if o.nodes[node] == nil {
		o.nodes[node] = &offered{changed: newSignal()}
	}
	return o.nodes[node]
}

// Changed returns a channel that gets a value when the offer of a Node must be published at once.
func (o *Offers) Changed(node string) <-chan struct{} {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.ofLocked(node).changed
}

// Of returns the offer of a client's Node, or nil if it is not known yet.
func (o *Offers) Of(node, client string) corev1.ResourceList {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	a := o.ofLocked(node).now
	if a.client != client {
		o.missed.send()
		return nil
	}
	l := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewMilliQuantity(a.cpu, resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(a.memory, resource.BinarySI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(a.disk, resource.BinarySI),
		corev1.ResourcePods:             *resource.NewQuantity(a.pods, resource.DecimalSI),
	}
	for name, n := range a.devices {
		l[corev1.ResourceName(name)] = *resource.NewQuantity(max(n, 0), resource.DecimalSI)
	}
	return l
}

func (o *Offers) update(w *world, open []handover) {
	all := make(map[*place]amounts, len(w.single))
	for _, at := range w.single {
		all[at] = at.offer(o.plain.need(&at.profile))
	}
	o.invitations.raise(w, open, all)
	o.mu.Lock()
	defer o.mu.Unlock()
	for at, a := range all {
		n, profile := o.ofLocked(at.profile.Name), &at.profile
		pods := at.client.MostPods(profile.PodsPerClient, at.allocations-len(at.tenants))
		n.now = offer{
			amounts: a.atMost(amountsOf(at.total, int64(pods), profile)).atLeast(amounts{}),
			client:  profile.Client, devices: at.total.Minus(at.others).Devices,
			others: amountsOf(at.others, 0, profile), left: amountsOf(at.left, 0, profile),
		}
		if n.now.urgent(n.urged) {
			n.urged = n.now
			n.changed.send()
		}
	}
}

// urgent is false if only the Node's own pods have changed the offer, by a small part of the free room. Otherwise, the
// start of each pod would cost an update of its Node.
func (a offer) urgent(old offer) bool {
	far := func(a, b, left int64) bool { return max(a-b, b-a) > max(left, 0)/20 }
	return a.client != old.client || a.others != old.others || a.pods != old.pods || !maps.Equal(a.devices, old.devices) ||
		far(a.cpu, old.cpu, a.left.cpu) || far(a.memory, old.memory, a.left.memory) || far(a.disk, old.disk, a.left.disk)
}

// offer returns the amounts at which kube-scheduler sees the room that Nomad has: that room, plus the requests of the
// pods that have theirs. Only the number of pods limits those without requests, which each need plain.
//
// Without room for such a pod, the number is 0. If it were that of the present pods, kube-scheduler would preempt any
// one of them for a new pod, however little room that makes.
func (at *place) offer(plain jobsize.Size) amounts {
	a := amountsOf(at.left, 0, &at.profile)
	for _, list := range [][]tenant{at.tenants, at.arriving} {
		for _, t := range list {
			a = a.plus(t.requests.atMost(amountsOf(t.size, 0, &at.profile)))
		}
	}
	if more := min(at.left.MHz/plain.MHz, at.left.MemoryMB/plain.MemoryMB, at.left.DiskMB/plain.DiskMB); more > 0 {
		a.pods = at.bound.pods + more
	}
	return a
}
