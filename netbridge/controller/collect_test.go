package controller

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// A Node that is deleted and created again has a new UID, but can have the same range. Then its old
// record is deleted at once, because the agents reject the new one until then.
func TestARangeThatAnotherNodeHasNow(t *testing.T) {
	netlab.RequireRoot(t)
	srv := consultest.Start(t, netlab.New(t, "consul"), false)
	s := fabric.Settings{ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}}
	s.Complete()
	reg := registry.New(srv.Client, "test")
	if err := reg.SetSettings(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	join := func(uid string, last byte, cidr string) {
		t.Helper()
		q := registry.Request{ID: fabric.ID("k8s/" + uid), Settings: s, MTU: 1450,
			Endpoint: netip.AddrFrom4([4]byte{192, 0, 2, last}),
			PodCIDRs: []netip.Prefix{netip.MustParsePrefix(cidr)}}
		if _, err := reg.Claim(t.Context(), q); err != nil {
			t.Fatal(err)
		}
		if err := reg.Heartbeat(t.Context(), q.ID, 0); err != nil {
			t.Fatal(err)
		}
	}
	nodes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	node := func(name, uid string) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(uid)}}
	}
	add := func(n *corev1.Node) {
		t.Helper()
		if err := nodes.Add(n); err != nil {
			t.Fatal(err)
		}
	}
	c := &collector{
		registry: reg, nodes: corelisters.NewNodeLister(nodes), after: 24 * time.Hour,
		guard: removal.Guard[fabric.ID]{Hold: time.Hour}, metrics: newMetrics(), log: hclog.NewNullLogger(),
	}
	expect := func(what string, want ...fabric.ID) {
		t.Helper()
		if err := c.pass(t.Context()); err != nil {
			t.Fatal(what, err)
		}
		records, err := reg.Records(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Sorted(maps.Keys(records)); !slices.Equal(got, want) {
			t.Errorf("%s: the records are %v, want %v", what, got, want)
		}
	}
	join("old", 1, "10.244.1.0/24")
	join("other", 2, "10.244.2.0/24")
	add(node("worker-2", "other"))
	expect("a Node was deleted, and no other has its range", "k8s/old", "k8s/other")
	join("new", 1, "10.244.1.0/24")
	expect("the new record has the range, but there is no Node yet", "k8s/new", "k8s/old", "k8s/other")
	add(node("worker-1", "old"))
	expect("the old Node still exists", "k8s/new", "k8s/old", "k8s/other")
	add(node("worker-1", "new"))
	expect("the Node was created again", "k8s/new", "k8s/other")
	blocks, hosts, err := reg.Owners(t.Context())
	if err != nil || len(blocks) != 0 || len(hosts) != 2 {
		t.Errorf("owners: %v %v %v", blocks, hosts, err)
	}
}
