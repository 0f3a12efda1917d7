// Package caches has the leader's watches of the whole cluster. All controllers share them, so each kind of object is
// watched at most once. The pods of each Node, and the objects that they refer to, have their own watches.
package caches

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// These mark the pods of bursting on regular nodes.
const (
	BurstLabel           = translate.Domain + "/burst"
	BurstAllowed         = "allowed"
	PlaceholderNamespace = "nomad-kubelet-burst"
)

// byPlace is the name of an index of the pods, and the others are its keys.
const byPlace, unbound, ours = "place", "unbound", "ours"

// Caches creates an informer when a controller first asks for it. The controller then calls Start, and waits only for
// its own informers, because another controller's may lack a permission.
type Caches struct {
	informers.SharedInformerFactory
	nodes []config.VirtualNode
}

// New returns the caches for some virtual nodes.
func New(kube kubernetes.Interface, nodes ...config.VirtualNode) *Caches {
	c := &Caches{nodes: nodes}
	c.SharedInformerFactory = informers.NewSharedInformerFactoryWithOptions(kube, 0, informers.WithTransform(c.trim))
	return c
}

// allPods reports whether a controller needs the pods that have a Node.
func (c *Caches) allPods() bool {
	return slices.ContainsFunc(c.nodes, func(n config.VirtualNode) bool { return n.Burst != nil || n.Autoscale != nil })
}

func (c *Caches) isVirtual(node string) bool {
	return slices.ContainsFunc(c.nodes, func(n config.VirtualNode) bool { return n.HasNode(node) })
}

// Pods returns the informer of pods. Without bursting and autoscaling, it has only the unbound ones.
func (c *Caches) Pods() cache.SharedIndexInformer {
	return c.InformerFor(&corev1.Pod{}, func(kube kubernetes.Interface, resync time.Duration) cache.SharedIndexInformer {
		indexers := cache.Indexers{byPlace: c.place, cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}
		return coreinformers.NewFilteredPodInformer(kube, metav1.NamespaceAll, resync, indexers, func(o *metav1.ListOptions) {
			if !c.allPods() {
				o.FieldSelector = "spec.nodeName="
			}
		})
	})
}

func (c *Caches) place(x any) ([]string, error) {
	switch node := x.(*corev1.Pod).Spec.NodeName; {
	case node == "":
		return []string{unbound, ours}, nil
	case c.isVirtual(node):
		return []string{ours}, nil
	}
	return nil, nil
}

// UnboundPods returns the pods without a Node.
func (c *Caches) UnboundPods() []*corev1.Pod { return c.podsAt(unbound) }

// OurPods returns the unbound pods and those of the virtual nodes. It requires bursting or autoscaling.
func (c *Caches) OurPods() []*corev1.Pod { return c.podsAt(ours) }

func (c *Caches) podsAt(place string) (pods []*corev1.Pod) {
	list, _ := c.Pods().GetIndexer().ByIndex(byPlace, place) // the index exists
	for _, x := range list {
		pods = append(pods, x.(*corev1.Pod))
	}
	return pods
}

// ofBursting reports whether a pod was allowed to burst, or is a placeholder.
func (c *Caches) ofBursting(pod *corev1.Pod) bool {
	return strings.HasPrefix(pod.Namespace, PlaceholderNamespace) || pod.Labels[BurstLabel] == BurstAllowed &&
		slices.ContainsFunc(c.nodes, func(n config.VirtualNode) bool { return n.Burst != nil })
}

// trim removes what no controller reads, to save memory. Of most pods, they need only the owner and the readiness.
func (c *Caches) trim(x any) (any, error) {
	if object, err := meta.Accessor(x); err == nil {
		object.SetManagedFields(nil)
	}
	if node, ok := x.(*corev1.Node); ok {
		node.Status.Images = nil
	}
	pod, ok := x.(*corev1.Pod)
	switch {
	case !ok:
	case !c.allPods():
		pod.Annotations = nil
		for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
			for i, k := range list {
				list[i] = corev1.Container{Name: k.Name, Resources: k.Resources, RestartPolicy: k.RestartPolicy}
			}
		}
	case pod.Spec.NodeName != "" && !c.isVirtual(pod.Spec.NodeName) && !c.ofBursting(pod):
		pod.Labels, pod.Annotations, pod.Spec = nil, nil, corev1.PodSpec{NodeName: pod.Spec.NodeName}
		status := corev1.PodStatus{Phase: pod.Status.Phase}
		for _, condition := range pod.Status.Conditions {
			if condition.Type == corev1.PodReady {
				status.Conditions = []corev1.PodCondition{condition}
			}
		}
		pod.Status = status
	}
	return x, nil
}
