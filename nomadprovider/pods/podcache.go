package pods

import (
	"cmp"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// byUID is the name of the informer index that finds a pod by its UID.
const byUID = "uid"

// podCache has the Nodes and their pods.
type podCache struct {
	fleet      *fleet.Fleet
	inOrder    []Node
	nodes      map[string]Node
	namespaces []string // the Nomad namespaces of the Nodes
	informers  []cache.SharedIndexInformer
	// informerOf has the informers by the name of their Node. homes remembers the informer of each pod, by UID.
	informerOf map[string]cache.SharedIndexInformer
	homes      sync.Map
	// handled has the UIDs of the pods that exist according to the handlers, which learn of a deletion after the informers.
	handled sync.Map
}

func newPodCache(
	kube kubernetes.Interface, nodes []Node, clients *fleet.Fleet, handler cache.ResourceEventHandler,
) *podCache {
	pc := &podCache{
		fleet: clients, inOrder: nodes, nodes: map[string]Node{}, informerOf: map[string]cache.SharedIndexInformer{},
	}
	for _, n := range nodes {
		inf := podInformer(kube, n.Name(), handler)
		pc.nodes[n.Name()], pc.informerOf[n.Name()], pc.informers = n, inf, append(pc.informers, inf)
		if ns := n.Profile().Namespace; !slices.Contains(pc.namespaces, ns) {
			pc.namespaces = append(pc.namespaces, ns)
		}
	}
	return pc
}

// podInformer returns an informer of the pods on a node.
func podInformer(kube kubernetes.Interface, node string, handler cache.ResourceEventHandler) cache.SharedIndexInformer {
	indexers := cache.Indexers{
		byUID:                func(x any) ([]string, error) { return []string{string(x.(*corev1.Pod).UID)}, nil },
		byHostPort:           func(x any) ([]string, error) { return hostPorts(x.(*corev1.Pod)), nil },
		cache.NamespaceIndex: cache.MetaNamespaceIndexFunc,
	}
	inf := coreinformers.NewFilteredPodInformer(kube, metav1.NamespaceAll, 0, indexers, func(o *metav1.ListOptions) {
		o.FieldSelector = fields.OneTermEqualSelector("spec.nodeName", node).String()
	})
	_ = inf.SetTransform(func(x any) (any, error) { // fails only if the informer has started
		if pod, ok := x.(*corev1.Pod); ok {
			pod.ManagedFields = nil // large, and not needed
		}
		return x, nil
	})
	_, _ = inf.AddEventHandler(handler) // fails only if the informer has stopped
	return inf
}

// get returns the cached pod with the given UID, or nil if no virtual node has that pod.
func (pc *podCache) get(uid types.UID) *corev1.Pod {
	find := func(inf cache.SharedIndexInformer) *corev1.Pod {
		if list, err := inf.GetIndexer().ByIndex(byUID, string(uid)); err == nil && len(list) > 0 {
			return list[0].(*corev1.Pod)
		}
		return nil
	}
	if home, ok := pc.homes.Load(uid); ok {
		pod := find(home.(cache.SharedIndexInformer))
		if pod == nil {
			pc.homes.Delete(uid)
		}
		return pod
	}
	for _, inf := range pc.informers {
		if pod := find(inf); pod != nil {
			pc.homes.Store(uid, inf)
			return pod
		}
	}
	return nil
}

func (pc *podCache) count() int {
	n := 0
	for _, inf := range pc.informers {
		n += len(inf.GetStore().ListKeys())
	}
	return n
}

// on returns the pods of a node.
func (pc *podCache) on(node string) []*corev1.Pod {
	var out []*corev1.Pod
	if inf := pc.informerOf[node]; inf != nil {
		for _, x := range inf.GetStore().List() {
			if pod := x.(*corev1.Pod); pod.Spec.NodeName == node {
				out = append(out, pod)
			}
		}
	}
	return out
}

// profile returns the properties of a pod's node.
func (pc *podCache) profile(pod *corev1.Pod) translate.NodeProfile {
	if n := pc.nodes[pod.Spec.NodeName]; n != nil {
		return n.Profile()
	}
	return translate.NodeProfile{}
}

// virtualNode returns the name under which the metrics count the pods of a Node. The Nodes of single clients share one
// name, so that the number of series does not grow with the clients.
func (pc *podCache) virtualNode(node string) string {
	if n := pc.nodes[node]; n != nil {
		return cmp.Or(n.Profile().VirtualNode, node)
	}
	return node
}

// hostAccess is [traps.Finder.HostAccess].
func (pc *podCache) hostAccess(node string) (list []translate.HostAccess) {
	for name, n := range pc.nodes {
		if node == "" || node == name {
			list = append(list, n.Profile().HostAccess)
		}
	}
	return list
}

// nodesOf returns the names of the Nodes that represent a client.
func (pc *podCache) nodesOf(id string) (names []string) {
	for _, n := range pc.inOrder {
		if pc.represents(n, id) {
			names = append(names, n.Name())
		}
	}
	return names
}

func (pc *podCache) represents(n Node, id string) bool {
	client, _ := pc.fleet.Client(id)
	p := n.Profile()
	return p.Client == id || p.VirtualNode == "" && fleet.Member(client, &p)
}

// claimDirs returns where a volume can be on the client; see [agentapi.ClaimsRequest.Dirs].
func (pc *podCache) claimDirs(pod *corev1.Pod, v *corev1.PersistentVolumeSpec) []string {
	switch stored := claimvolume.Of(v); {
	case stored.Kind == claimvolume.Host:
		return pc.nodes[pod.Spec.NodeName].HostVolume(stored.ID)
	case stored.Kind == claimvolume.NomadCSI, stored.ID == "":
		return nil
	default:
		return []string{stored.ID}
	}
}
