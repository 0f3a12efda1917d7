package burst

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// If the first virtual node expects a pod, no later one pulls for it.
func TestNodeWithoutPrePullExpectsOnlyPodsThatFit(t *testing.T) {
	c := watching(t, fake.NewClientset(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "a"}}))
	nodes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	if err := nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "nomad"}}); err != nil {
		t.Fatal(err)
	}
	c.nodes = corelisters.NewNodeLister(nodes)
	n, pod := &c.Nodes[0], &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "p"}}
	n.Burst.NamespaceSelector, pod.Spec.NodeSelector = &metav1.LabelSelector{}, map[string]string{"pool": "gpu"}
	if c.checkNode(pod, n) == nil {
		t.Fatal("the pod fits")
	}
	if c.prePull(t.Context(), "a/p", pod, n) {
		t.Error("the node expects a pod that selects another one")
	}
}
