package burst

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
)

// The label of all virtual nodes.
const typeLabel, virtualType = "type", "virtual-kubelet"

// watchPods returns a pod informer. If the argument "all" is true, the informer watches every pod in the cluster.
// Otherwise it watches only the placeholder pods.
func (c *controller) watchPods(all bool) cache.SharedIndexInformer {
	namespace := c.Site.Object(PlaceholderNamespace)
	if all {
		namespace = metav1.NamespaceAll
	}
	inf := coreinformers.NewPodInformer(c.Kube, namespace, 0, cache.Indexers{
		byWorkload:           func(x any) ([]string, error) { return []string{workloadOf(x.(*corev1.Pod))}, nil },
		cache.NamespaceIndex: cache.MetaNamespaceIndexFunc,
	})
	_ = inf.SetTransform(func(x any) (any, error) { // fails only if the informer has started
		if pod := x.(*corev1.Pod); c.countsForLimits(pod) {
			pod.ManagedFields = nil
			return pod, nil
		}
		return trim(x)
	})
	c.pods = inf.GetIndexer()
	onChange(inf, c.podChanged)
	return inf
}

// trim removes unused fields from a pod before it is cached, to save memory. For most pods of a cluster, the controller
// needs only the owner and the readiness.
func trim(x any) (any, error) {
	pod := x.(*corev1.Pod)
	pod.ManagedFields = nil
	if pod.Spec.NodeName != "" && pod.Labels[label] != allowed && !isPlaceholder(pod) {
		pod.Labels, pod.Annotations, pod.Spec = nil, nil, corev1.PodSpec{NodeName: pod.Spec.NodeName}
		pod.Status = corev1.PodStatus{
			Phase: pod.Status.Phase, Conditions: []corev1.PodCondition{condition(pod, corev1.PodReady)},
		}
	}
	return pod, nil
}

func (c *controller) podChanged(old, pod *corev1.Pod) {
	for _, p := range []*corev1.Pod{old, pod} {
		if p != nil && workloadOf(p) != "" {
			c.workloadQueue.Add(workloadOf(p))
		}
	}
	c.podQueue.Add(cache.MetaObjectToName(cmp.Or(pod, old)).String())
	if old != nil && pod != nil && unschedulable(old) && c.settingsOf(pod) != nil {
		metrics.BurstWait.Observe(age(condition(old, corev1.PodScheduled)).Seconds())
	}
}

// watchRules returns the informers of the objects that determine whether a pod can burst.
func (c *controller) watchRules() []cache.SharedIndexInformer {
	factory := informers.NewSharedInformerFactory(c.Kube, 0)
	namespaces, policies := factory.Core().V1().Namespaces(), factory.Networking().V1().NetworkPolicies()
	nodes := coreinformers.NewFilteredNodeInformer(c.Kube, 0, nil,
		func(o *metav1.ListOptions) { o.LabelSelector = typeLabel + "=" + virtualType })
	c.namespaces, c.policies = namespaces.Lister(), policies.Lister()
	c.nodes = corelisters.NewNodeLister(nodes.GetIndexer())

	onChange(namespaces.Informer(), func(old, ns *corev1.Namespace) { c.requeue(cmp.Or(ns, old).Name) })
	onChange(policies.Informer(), func(old, p *networkingv1.NetworkPolicy) { c.requeue(cmp.Or(p, old).Namespace) })
	onChange(nodes, func(old, n *corev1.Node) {
		if old == nil || n == nil || !maps.Equal(old.Labels, n.Labels) || !equality.Semantic.DeepEqual(old.Spec, n.Spec) {
			c.requeue(metav1.NamespaceAll)
		}
	})
	claims, volumes := factory.Core().V1().PersistentVolumeClaims(), factory.Core().V1().PersistentVolumes()
	c.claims = claimcheck.Reader{
		Kube: c.Kube, Claims: claims.Lister(), Volumes: volumes.Lister(), Drivers: utilcache.NewExpiring(),
	}
	all := []cache.SharedIndexInformer{
		namespaces.Informer(), policies.Informer(), nodes, claims.Informer(), volumes.Informer(),
	}
	if slices.ContainsFunc(c.Nodes, refusesServices) {
		services := factory.Core().V1().Services()
		c.services, all = services.Lister(), append(all, services.Informer())
		onChange(services.Informer(), func(old, s *corev1.Service) { c.requeue(cmp.Or(s, old).Namespace) })
	}
	return all
}

// requeue queues the unschedulable pods of a namespace.
func (c *controller) requeue(namespace string) {
	pods, _ := corelisters.NewPodLister(c.pods).Pods(namespace).List(labels.Everything()) // a cache does not fail
	for _, pod := range pods {
		if unschedulable(pod) {
			c.podQueue.Add(cache.MetaObjectToName(pod).String())
		}
	}
}

// onChange calls f with the old and the new version of each changed object. The old version is nil for a created
// object, and the new version is nil for a deleted one.
func onChange[T any](inf cache.SharedIndexInformer, f func(old, now *T)) {
	_, _ = inf.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		AddFunc:    func(x any) { f(nil, x.(*T)) },
		UpdateFunc: func(old, x any) { f(old.(*T), x.(*T)) },
		DeleteFunc: func(x any) {
			if missed, ok := x.(cache.DeletedFinalStateUnknown); ok {
				x = missed.Obj
			}
			if old, ok := x.(*T); ok {
				f(old, nil)
			}
		},
	})
}
