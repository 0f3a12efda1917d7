package pods

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// byUID is the name of the informer index that finds a pod by its UID.
const byUID = "uid"

// podInformer returns an informer of the pods on a node.
func (c *Controller) podInformer(node string) cache.SharedIndexInformer {
	indexers := cache.Indexers{
		byUID:                func(x any) ([]string, error) { return []string{string(x.(*corev1.Pod).UID)}, nil },
		byHostPort:           func(x any) ([]string, error) { return hostPorts(x.(*corev1.Pod)), nil },
		cache.NamespaceIndex: cache.MetaNamespaceIndexFunc,
	}
	inf := coreinformers.NewFilteredPodInformer(c.Kube, metav1.NamespaceAll, 0, indexers, func(o *metav1.ListOptions) {
		o.FieldSelector = fields.OneTermEqualSelector("spec.nodeName", node).String()
	})
	_ = inf.SetTransform(func(x any) (any, error) { // fails only if the informer has started
		if pod, ok := x.(*corev1.Pod); ok {
			pod.ManagedFields = nil // large, and not needed
		}
		return x, nil
	})
	_, _ = inf.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		AddFunc:    func(x any) { c.enqueueWithPolicies(x.(*corev1.Pod).UID) },
		UpdateFunc: func(old, x any) { c.podUpdated(old.(*corev1.Pod), x.(*corev1.Pod)) },
		DeleteFunc: c.podDeleted,
	})
	return inf
}

// enqueueWithPolicies adds a pod to the reconcile queue and to the queue of the NetworkPolicy check.
func (c *Controller) enqueueWithPolicies(uid types.UID) {
	c.Room.Changed()
	c.enqueue(uid)
	c.policies.Enqueue(uid)
}

func (c *Controller) podUpdated(old, pod *corev1.Pod) {
	if old.UID != pod.UID { // the watch missed that the pod was deleted and recreated with the same name
		c.enqueueWithPolicies(old.UID)
		c.enqueueWithPolicies(pod.UID)
		return
	}
	c.Room.Changed()
	c.recordImageChanges(old, pod)
	// If labels or annotations have changed, check the NetworkPolicies again and refresh the downward API values.
	if !maps.Equal(old.Labels, pod.Labels) || !maps.Equal(old.Annotations, pod.Annotations) {
		c.policies.Enqueue(pod.UID)
		c.objectsChanged(pod.UID)
		return
	}
	c.enqueue(pod.UID)
}

// podDeleted requeues a pod that was removed from the informer's cache.
func (c *Controller) podDeleted(x any) {
	switch x := x.(type) {
	case *corev1.Pod:
		c.markDeleted(x)
		c.enqueueWithPolicies(x.UID)
	case cache.DeletedFinalStateUnknown:
		// The pod is missing, but the watch has reported no deletion. The API server may have lost data, so do not mark
		// the pod as deleted. The checks in orphans.go then decide when to delete the pod's job.
		if pod, ok := x.Obj.(*corev1.Pod); ok {
			c.enqueueWithPolicies(pod.UID)
		}
	}
}

// pod returns the cached pod with the given UID, or nil if no virtual node has that pod.
func (c *Controller) pod(uid types.UID) *corev1.Pod {
	find := func(inf cache.SharedIndexInformer) *corev1.Pod {
		if list, err := inf.GetIndexer().ByIndex(byUID, string(uid)); err == nil && len(list) > 0 {
			return list[0].(*corev1.Pod)
		}
		return nil
	}
	if home, ok := c.homes.Load(uid); ok {
		pod := find(home.(cache.SharedIndexInformer))
		if pod == nil {
			c.homes.Delete(uid)
		}
		return pod
	}
	for _, inf := range c.informers {
		if pod := find(inf); pod != nil {
			c.homes.Store(uid, inf)
			return pod
		}
	}
	return nil
}

// PodsSynced reports whether the pods of all nodes have been listed.
func (c *Controller) PodsSynced() bool {
	return !slices.ContainsFunc(c.informers, func(inf cache.SharedIndexInformer) bool { return !inf.HasSynced() })
}

// MayHavePods reports whether a node has pods, or whether that is not known yet.
func (c *Controller) MayHavePods(node string) bool {
	inf := c.informerOf[node]
	return !inf.HasSynced() || len(inf.GetStore().ListKeys()) > 0
}

func (c *Controller) podCount() int {
	n := 0
	for _, inf := range c.informers {
		n += len(inf.GetStore().ListKeys())
	}
	return n
}
