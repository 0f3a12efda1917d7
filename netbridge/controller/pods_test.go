package controller

import (
	"net/netip"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// A pod on Nomad's own bridge can have the same address as a pod on a regular node.
func TestPodsOfVirtualNodesAreNotPublished(t *testing.T) {
	const address = "172.26.64.2"
	var nodes []*corev1.Node
	var pods []*corev1.Pod
	for age, kind := range []string{virtualType, "regular"} {
		node, _ := keepAddresses(&corev1.Node{ObjectMeta: metav1.ObjectMeta{
			Name: kind, UID: types.UID(kind), Labels: map[string]string{typeLabel: kind},
		}})
		nodes = append(nodes, node.(*corev1.Node))
		pods = append(pods, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: kind, CreationTimestamp: metav1.Unix(int64(age), 0)},
			Spec:       corev1.PodSpec{NodeName: kind},
			Status:     corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: address}}},
		})
	}
	s := fabric.Settings{PodSubnets: []netip.Prefix{netip.MustParsePrefix("172.26.0.0/16")}}
	got, refused := assignAddresses(s, nil, nodes, pods, nil)
	want := fabric.Pods{fabric.ID(fabric.KindK8s + "/regular"): {netip.MustParseAddr(address)}}
	if !reflect.DeepEqual(got, want) || len(refused) > 0 {
		t.Errorf("published %v and refused %v, want %v", got, refused, want)
	}
}
