package room

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// world is the state of both clusters at one moment. It never changes.
type world struct {
	now time.Time
	// nodes has the Node of a pool only if it has stuck pods. single has the places of the other Nodes.
	nodes   map[string]*node
	single  []*place
	regular []*corev1.Node
	// stuck has the pods for which [IsStuck] is true, and waiting those that kube-scheduler has found no Node for. Both
	// are [inOrder].
	stuck, waiting []*pod
	// budgets is nil until the PodDisruptionBudgets have been listed.
	budgets cache.Indexer
}

type node struct {
	profile translate.NodeProfile
	// object is nil if Kubernetes does not have the Node.
	object *corev1.Node
	places []*place
	// bound is the sum of the requests of all its pods.
	bound amounts
}

// place is one client of a Node.
type place struct {
	*node
	client nomadclients.ClientInfo
	// total is what the client has for jobs. others is what is reserved for anything but the tenants, and free is the rest.
	total, others, free jobsize.Size
	tenants             []tenant
	// allocations is their number, without holds.
	allocations int
	// byPod is the result of [sumByPod].
	byPod map[types.UID]jobsize.Size
	// On the Node of a client, arriving has the unplaced pods that fit, and left is what they leave of free. surplus has
	// the other unplaced pods.
	arriving, surplus []tenant
	left              jobsize.Size
}

// tenant is a pod with what Nomad reserves for it.
type tenant struct {
	*pod
	size jobsize.Size
}

// surveyor reads the caches.
type surveyor struct {
	pods    Pods
	fleet   *fleet.Fleet
	usage   *nomadclients.Usage
	unbound func() []*corev1.Pod
	nodes   corelisters.NodeLister
	budgets cache.SharedIndexInformer
	// known has the pods of the last survey.
	known map[*corev1.Pod]*pod
}

// survey returns nil until the caches are filled.
func (s *surveyor) survey() *world {
	if !s.usage.Synced() {
		return nil
	}
	w, before := &world{now: time.Now(), nodes: map[string]*node{}}, s.known
	s.known = make(map[*corev1.Pod]*pod, len(before))
	wrap := func(list []*corev1.Pod) (pods []*pod) {
		for _, object := range list {
			p := before[object]
			if p == nil {
				p = newPod(object)
			}
			s.known[object], pods = p, append(pods, p)
		}
		return pods
	}
	for _, profile := range s.pods.Profiles() {
		pods := slices.DeleteFunc(s.pods.Pods(profile.Name), finished)
		if profile.Client != "" || profile.VirtualNode == "" && slices.ContainsFunc(pods, IsStuck) {
			n := &node{profile: profile}
			n.object, _ = s.nodes.Get(profile.Name)
			w.add(n, wrap(pods), s.members(&profile), s.usage.On)
		}
	}
	if len(w.single) > 0 {
		w.waiting = wrap(slices.DeleteFunc(s.unbound(), func(p *corev1.Pod) bool {
			return p.DeletionTimestamp != nil || podfit.NotScheduled(p).Reason != corev1.PodReasonUnschedulable
		}))
	}
	if len(w.stuck) > 0 {
		all, _ := s.nodes.List(labels.Everything()) // a cache does not fail
		w.regular = slices.DeleteFunc(all, func(n *corev1.Node) bool { return n.Labels["type"] == "virtual-kubelet" })
	}
	if s.budgets.HasSynced() {
		w.budgets = s.budgets.GetIndexer()
	}
	slices.SortFunc(w.stuck, inOrder)
	slices.SortFunc(w.waiting, inOrder)
	return w
}

func (s *surveyor) members(n *translate.NodeProfile) []nomadclients.ClientInfo {
	if n.Client != "" {
		c, _ := s.fleet.Client(n.Client) // a client that is gone has no room
		return []nomadclients.ClientInfo{c}
	}
	return slices.DeleteFunc(s.fleet.Clients(), func(c nomadclients.ClientInfo) bool { return !fleet.Member(c, n) })
}

// sumByPod has all other jobs under the empty UID. It leaves out a hold, which would make the client look full.
func sumByPod(allocs []nomadclients.Allocation) map[types.UID]jobsize.Size {
	sums := make(map[types.UID]jobsize.Size, len(allocs))
	for _, a := range allocs {
		if !nomadclients.IsHold(a.Job) {
			sums[a.Pod] = sums[a.Pod].Plus(a.Size)
		}
	}
	return sums
}

func totalOf(c nomadclients.ClientInfo) jobsize.Size {
	return jobsize.Size{
		MHz: c.MHz - c.ReservedMHz, MemoryMB: c.MemoryMB - c.ReservedMemoryMB, DiskMB: c.DiskMB - c.ReservedDiskMB,
		Devices: c.Devices,
	}
}

// add puts the pods of a Node on its clients.
func (w *world) add(n *node, pods []*pod, clients []nomadclients.ClientInfo, on func(string) []nomadclients.Allocation) {
	w.nodes[n.profile.Name] = n
	unplaced := make(map[types.UID]*pod, len(pods))
	for _, p := range pods {
		unplaced[p.UID], n.bound = p, n.bound.plus(p.requests)
	}
	for _, c := range clients {
		allocs := on(c.ID)
		at := &place{node: n, client: c, total: totalOf(c), free: totalOf(c), byPod: sumByPod(allocs)}
		for _, a := range allocs {
			if !nomadclients.IsHold(a.Job) {
				at.allocations++
			}
		}
		for uid, size := range at.byPod {
			at.free = at.free.Minus(size)
			if p := unplaced[uid]; p == nil {
				at.others = at.others.Plus(size)
			} else {
				at.tenants = append(at.tenants, tenant{p, size})
				delete(unplaced, uid)
			}
		}
		at.left, n.places = at.free, append(n.places, at)
	}
	pods = slices.DeleteFunc(pods, func(p *pod) bool { return unplaced[p.UID] == nil || !awaitsClient(p.Pod) })
	slices.SortFunc(pods, inOrder)
	for _, p := range pods {
		if IsStuck(p.Pod) {
			w.stuck = append(w.stuck, p)
		}
	}
	if n.profile.Client == "" {
		return
	}
	at := n.places[0]
	w.single = append(w.single, at)
	for _, p := range pods {
		if t := (tenant{p, p.need(&n.profile)}); at.left.Covers(t.size) {
			at.arriving, at.left = append(at.arriving, t), at.left.Minus(t.size)
		} else {
			at.surplus = append(at.surplus, t)
		}
	}
}
