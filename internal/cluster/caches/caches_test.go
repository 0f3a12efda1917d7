package caches

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

func TestPods(t *testing.T) {
	pod := func(namespace, name, node string, labels map[string]string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: labels},
			Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c"}}},
			Status: corev1.PodStatus{Conditions: []corev1.PodCondition{
				{Type: corev1.PodScheduled}, {Type: corev1.PodReady, Status: corev1.ConditionTrue},
			}},
		}
	}
	kube := fake.NewClientset(pod("a", "unbound", "", nil), pod("a", "ours", "nomad", nil), pod("a", "other", "home", nil),
		pod("a", "back", "home", map[string]string{BurstLabel: "allowed"}), pod(PlaceholderNamespace, "holder", "home", nil))
	c := New(kube, config.VirtualNode{Name: "nomad", Burst: &config.Burst{}})
	for range 2 { // two controllers
		c.Pods()
		c.Start(t.Context().Done())
	}
	cache.WaitForCacheSync(t.Context().Done(), c.Pods().HasSynced)
	lists := 0
	for _, a := range kube.Actions() {
		if a.GetVerb() == "list" {
			lists++
		}
	}
	if unbound, ours := c.UnboundPods(), c.OurPods(); lists != 1 || len(unbound) != 1 || len(ours) != 2 ||
		unbound[0].Name != "unbound" {
		t.Errorf("got %d lists, the unbound pods %v, and our pods %v", lists, unbound, ours)
	}
	for _, x := range c.Pods().GetStore().List() {
		p := x.(*corev1.Pod)
		ready := p.Status.Conditions[len(p.Status.Conditions)-1]
		if whole := len(p.Spec.Containers) > 0; whole == (p.Name == "other") || ready.Status != corev1.ConditionTrue {
			t.Errorf("got %+v", p)
		}
	}
}

// No controller reads the spec of these pods on a regular node.
func TestPodsOfRegularNodesAreTrimmed(t *testing.T) {
	for name, c := range map[string]struct {
		node  config.VirtualNode
		label string
	}{
		"opted out of bursting": {config.VirtualNode{Name: "nomad", Burst: &config.Burst{}}, "never"},
		"without bursting":      {config.VirtualNode{Name: "nomad", Autoscale: &config.Autoscale{}}, "allowed"},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "home", Containers: []corev1.Container{{Name: "c"}}}}
		pod.Labels = map[string]string{BurstLabel: c.label}
		if _, _ = New(fake.NewClientset(), c.node).trim(pod); len(pod.Spec.Containers) > 0 {
			t.Errorf("%s: the cache keeps the whole pod", name)
		}
	}
}
