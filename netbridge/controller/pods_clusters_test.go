package controller

import (
	"fmt"
	"net/netip"
	"path"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// Each step is a new leader of a cluster with one node. TestPodSubnets in test/netbridge has a real API server.
func TestTwoClustersShareAFabric(t *testing.T) {
	netlab.RequireRoot(t, "ip")
	const prefix = "netbridge/v1/default/"
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	consul := consultest.Start(t, netlab.New(t, "consul"), false).Client
	put := func(key, value string) {
		must(consul.KV().Put(&api.KVPair{Key: prefix + key, Value: []byte(value)}, nil))
	}
	reg := registry.New(consul, "default")
	s := fabric.Settings{PodSubnets: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/16")}}
	s.Complete()
	must(nil, reg.SetSettings(t.Context(), s))
	for i, id := range []fabric.ID{"k8s/a1", "k8s/b1"} {
		endpoint := netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})
		must(reg.Claim(t.Context(), registry.Request{ID: id, Settings: s, Endpoint: endpoint, MTU: 1450}))
		must(nil, reg.Heartbeat(t.Context(), id, 0))
	}
	step := func(what, node, want string, addresses ...string) {
		t.Helper()
		objects := []runtime.Object{
			&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem, UID: types.UID(node[:1])}},
			&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, UID: types.UID(node)}},
		}
		for _, a := range addresses {
			objects = append(objects, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: a},
				Spec: corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: a}}}})
		}
		p := podPublisher{registry: reg, kube: fake.NewClientset(objects...), log: hclog.NewNullLogger()}
		p.trigger = newTrigger()
		must(nil, p.pass(t.Context()))
		pairs, _, err := consul.KV().List(prefix+"pods/k8s/", nil)
		got := ""
		for _, pair := range pairs {
			got += fmt.Sprintf("%s%s", path.Base(pair.Key), pair.Value)
		}
		if got != want {
			t.Errorf("%s: got %s (error: %v), want %s", what, got, err, want)
		}
	}
	// Earlier releases wrote the lists without a mark.
	put("pods/k8s/a1", `["10.0.0.1"]`)
	put("pods/k8s/b1", `["10.0.0.2"]`)
	put("pods/k8s/removed", `["10.0.0.9"]`)
	step("the first upgrade", "a1", `a1["10.0.0.1"]b1["10.0.0.2"]`, "10.0.0.1")
	step("the second upgrade", "b1", `a1["10.0.0.1"]b1["10.0.0.2"]`, "10.0.0.2")
	step("a replaced Node", "a2", `a2["10.0.0.1"]b1["10.0.0.2"]`, "10.0.0.1")
	step("a Node without an agent", "b1", `a2["10.0.0.1"]b1["10.0.0.2"]`, "10.0.0.2")
	step("a taken address", "a2", `a2["10.0.0.3"]b1["10.0.0.2"]`, "10.0.0.2", "10.0.0.3")
	put("seen/k8s/b1", "2020-01-01T00:00:00Z")
	step("a cluster that is gone", "a2", `a2["10.0.0.2"]b1[]`, "10.0.0.2")
}
