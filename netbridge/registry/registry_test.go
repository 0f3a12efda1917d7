package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// withSettings writes a fabric of 64 blocks and 126 overlay addresses.
func withSettings(t *testing.T, r *Registry) (*Registry, fabric.Settings) {
	t.Helper()
	s := fabric.Settings{
		ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		BurstCIDR:    netip.MustParsePrefix("10.77.0.0/19"), HostCIDR: netip.MustParsePrefix("10.78.0.0/25"),
	}
	s.Complete()
	if err := r.SetSettings(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	return r, s
}

// open starts a Consul server.
func open(t *testing.T, acls bool) (*Registry, fabric.Settings, *consultest.Server) {
	t.Helper()
	srv := consultest.Start(t, netlab.New(t, "consul"), acls)
	r, s := withSettings(t, New(srv.Client, "test"))
	return r, s, srv
}

// openKubernetes starts an API server. The registry has the rights of an administrator.
func openKubernetes(t *testing.T, accounts ...string) (*Registry, fabric.Settings, *kubetest.Server) {
	t.Helper()
	srv := kubetest.Start(t, netlab.New(t, "kubernetes"), "127.0.0.1", accounts...)
	if done, err := netstore.IsSetUp(t.Context(), srv.Kube, kubetest.Accounts); done || err != nil {
		t.Fatalf("an empty cluster is set up: %v", err)
	}
	if err := netstore.SetUp(t.Context(), srv.Kube, kubetest.Accounts); err != nil {
		t.Fatal(err)
	}
	r, s := withSettings(t, InKubernetes(srv.Kube, netstore.Namespace, "test"))
	return r, s, srv
}

// server is the program behind a store.
type server interface {
	Stop()
	Up()
	Freeze()
	Thaw()
}

func request(s fabric.Settings, n int) Request {
	return Request{
		ID: fabric.ID(fmt.Sprintf("nomad/%02d", n)), Settings: s, Blocks: 1, MTU: 1450,
		Endpoint: netip.AddrFrom4([4]byte{192, 0, 2, byte(n + 1)}),
	}
}

// TestRegistry runs the same cases on both stores.
func TestRegistry(t *testing.T) {
	t.Run("Consul", func(t *testing.T) {
		r, s, _ := open(t, false)
		testStore(t, r, s)
	})
	t.Run("Kubernetes", func(t *testing.T) {
		r, s, _ := openKubernetes(t)
		testStore(t, r, s)
	})
}

// reset leaves only the settings in the store.
func reset(t *testing.T, r *Registry) {
	if err := r.DeleteAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	withSettings(t, r)
}

func testStore(t *testing.T, r *Registry, s fabric.Settings) {
	for _, c := range []struct {
		name string
		test func(*testing.T, *Registry, fabric.Settings)
	}{
		{"fifty claims at once", claimsAtOnce},
		{"claim again", claimAgain},
		{"owned by another node", ownedByAnother},
		{"released blocks", releasedBlocks},
		{"released nodes", releasedNodes},
		{"deleted records", deletedRecords},
		{"no free block", noFreeBlock},
		{"the last block", lastBlock},
		{"lost claims", lostClaims},
		{"a second block", secondBlock},
		{"kubernetes node", kubernetesNode},
		{"settings", changeSettings},
		{"watch", watchAll},
		{"watch in parts", watchInParts},
		{"death during a claim", deathDuringClaim},
		{"claim during a release", claimDuringRelease},
		{"release during a claim", releaseDuringClaim},
		{"addresses that the store has forgotten", forgottenAddresses},
		{"claims that a restore has brought back", outdatedClaims},
		{"no answer about other nodes", claimsWithoutAnswer},
		{"addresses of pods", addressesOfPods},
	} {
		reset(t, r)
		t.Run(c.name, func(t *testing.T) { c.test(t, r, s) })
	}
}

func claimsAtOnce(t *testing.T, r *Registry, s fabric.Settings) {
	const n = 50
	got := make([]fabric.Node, n)
	durations := make([]time.Duration, n)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var all sync.WaitGroup
	begin := make(chan struct{})
	for i := range n {
		all.Go(func() {
			<-begin
			start := time.Now()
			var err error
			if got[i], err = r.Claim(ctx, request(s, i)); err != nil {
				t.Errorf("%d: %v", i, err)
			}
			durations[i] = time.Since(start)
		})
	}
	close(begin)
	all.Wait()
	blocks, hosts := map[netip.Prefix]int{}, map[netip.Addr]int{}
	for i, node := range got {
		if len(node.CIDRs) != 1 {
			t.Fatalf("node %d has %v", i, node.CIDRs)
		}
		if j, used := blocks[node.CIDRs[0]]; used {
			t.Errorf("nodes %d and %d both have %s", i, j, node.CIDRs[0])
		}
		if j, used := hosts[node.Host]; used {
			t.Errorf("nodes %d and %d both have %s", i, j, node.Host)
		}
		blocks[node.CIDRs[0]], hosts[node.Host] = i, i
	}
	b, h, err := r.claims(t.Context())
	if err != nil || len(b) != n || len(h) != n {
		t.Errorf("%d blocks and %d hosts are claimed: %v", len(b), len(h), err)
	}
	slices.Sort(durations)
	t.Logf("%d claims of %d blocks at once: p50 %s, max %s", n, s.Blocks(), durations[n/2], durations[n-1])
}

// A node that restarts keeps its block and address, and writes nothing.
func claimAgain(t *testing.T, r *Registry, s fabric.Settings) {
	first, err := r.Claim(t.Context(), request(s, 1))
	if err != nil {
		t.Fatal(err)
	}
	before := entries(t, r, blocksDir, hostsDir, nodesDir, seenDir)
	again, err := r.Claim(t.Context(), request(s, 1))
	if err != nil || !again.Equal(first) {
		t.Errorf("%v, then %v: %v", first, again, err)
	}
	if after := entries(t, r, blocksDir, hostsDir, nodesDir, seenDir); !same(before, after) {
		t.Errorf("the second claim wrote: %v, then %v", before, after)
	}
	// A new endpoint changes only the record.
	moved := request(s, 1)
	moved.Endpoint = netip.MustParseAddr("192.0.2.200")
	again, err = r.Claim(t.Context(), moved)
	if err != nil || again.Endpoint != moved.Endpoint || !slices.Equal(again.CIDRs, first.CIDRs) ||
		again.Host != first.Host {
		t.Errorf("%v: %v", again, err)
	}
}

func put(t *testing.T, r *Registry, key string, v any) {
	t.Helper()
	data, err := json.Marshal(v)
	if err == nil {
		err = r.store.Write(t.Context(), netstore.Op{Verb: netstore.Set, Key: key, Value: data})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func entries(t *testing.T, r *Registry, prefixes ...string) (all netstore.Listing) {
	t.Helper()
	for _, prefix := range prefixes {
		l, err := r.store.List(t.Context(), prefix)
		if err != nil {
			t.Fatal(err)
		}
		all.Entries = append(all.Entries, l.Entries...)
	}
	return all
}

// remove deletes the keys with a prefix, in their order.
func remove(t *testing.T, r *Registry, prefix string) {
	t.Helper()
	for _, e := range entries(t, r, prefix).Entries {
		if err := r.store.Write(t.Context(), netstore.Op{Verb: netstore.Delete, Key: e.Key}); err != nil {
			t.Fatal(err)
		}
	}
}

func ownedByAnother(t *testing.T, r *Registry, s fabric.Settings) {
	own, err := r.Claim(t.Context(), request(s, 1))
	if err != nil {
		t.Fatal(err)
	}
	other := owner{Node: "nomad/other", State: Active}
	put(t, r, blockKey(own.CIDRs[0]), other)
	q := request(s, 1)
	q.Held, q.HeldHost = own.CIDRs, own.Host
	if _, err := r.Claim(t.Context(), q); !errors.Is(err, fabric.ErrOwned) ||
		!strings.Contains(err.Error(), "nomad/other") {
		t.Errorf("claim of a held block of another node: %v", err)
	}
	blocks, _, err := r.claims(t.Context())
	if err != nil || blocks[own.CIDRs[0]].Node != "nomad/other" || len(blocks) != 1 {
		t.Errorf("the claim was overwritten: %v %v", blocks, err)
	}
	// If the block has no pods, the node gets another block.
	q.Held = nil
	node, err := r.Claim(t.Context(), q)
	if err != nil || node.CIDRs[0] == own.CIDRs[0] {
		t.Errorf("%v %v", node, err)
	}
	put(t, r, hostKey(own.Host), other)
	if _, err := r.Claim(t.Context(), q); !errors.Is(err, fabric.ErrOwned) {
		t.Errorf("claim of a held overlay address of another node: %v", err)
	}
}

// Unused blocks come first, then the released ones, oldest first.
func releasedBlocks(t *testing.T, r *Registry, s fabric.Settings) {
	now := time.Now().UTC()
	for i := range s.Blocks() {
		o := owner{Node: "nomad/old", State: Released, Since: now.Add(-time.Duration(i) * time.Hour)}
		if i == 7 {
			continue // unused
		}
		put(t, r, blockKey(s.Block(i)), o)
	}
	for n, want := range []int{7, s.Blocks() - 1, s.Blocks() - 2} {
		node, err := r.Claim(t.Context(), request(s, n))
		if err != nil || node.CIDRs[0] != s.Block(want) {
			t.Errorf("claim %d got %v, want %s: %v", n, node.CIDRs, s.Block(want), err)
		}
	}
}

// Another node can claim a block only after its release. If the old node comes back before that, it
// gets its block back.
func releasedNodes(t *testing.T, r *Registry, s fabric.Settings) {
	q := request(s, 1)
	had, err := r.Claim(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	record := func() (Record, bool) {
		t.Helper()
		all, err := r.Records(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		rec, ok := all[q.ID]
		return rec, ok
	}
	remove(t, r, seenDir)
	silent, _ := record()
	if err := r.Release(t.Context(), silent); err == nil || !strings.Contains(err.Error(), "never sent a heartbeat") {
		t.Errorf("release of a node without a heartbeat: %v", err)
	}
	heartbeat := func() {
		t.Helper()
		if err := r.Heartbeat(t.Context(), q.ID, 0); err != nil {
			t.Fatal(err)
		}
	}
	heartbeat()
	old, _ := record()
	if old.LastSeen.IsZero() || time.Since(old.LastSeen) > time.Minute {
		t.Errorf("last seen at %s", old.LastSeen)
	}
	if err := r.Heartbeat(t.Context(), q.ID, time.Hour); err != nil {
		t.Fatal(err)
	}
	if again, _ := record(); again.seenVersion != old.seenVersion {
		t.Error("the second heartbeat was written before the interval ended")
	}
	heartbeat()
	if err := r.Release(t.Context(), old); !errors.Is(err, ErrConflict) {
		t.Errorf("release of a live node: %v", err)
	}
	if back, err := r.Claim(t.Context(), q); err != nil || !back.Equal(had) {
		t.Errorf("after a release that failed: %v %v", back, err)
	}
	rec, _ := record()
	if err := r.Release(t.Context(), rec); err != nil {
		t.Fatal(err)
	}
	if _, exists := record(); exists {
		t.Error("the record still exists")
	}
	blocks, hosts, err := r.claims(t.Context())
	if err != nil || blocks[had.CIDRs[0]].State != Released || hosts[had.Host].State != Released {
		t.Errorf("%v %v %v", blocks, hosts, err)
	}
	q.Held, q.HeldHost = had.CIDRs, had.Host
	if back, err := r.Claim(t.Context(), q); err != nil || !back.Equal(had) {
		t.Errorf("a released node comes back with %v, want %v: %v", back, had, err)
	}
	if blocks, hosts, err = r.claims(t.Context()); err != nil || blocks[had.CIDRs[0]].State != Active ||
		hosts[had.Host].State != "" {
		t.Errorf("%v %v %v", blocks, hosts, err)
	}
	// Another node claimed and released them in between.
	released := owner{Node: "nomad/between", State: Released, Since: time.Now().UTC()}
	put(t, r, blockKey(had.CIDRs[0]), released)
	put(t, r, hostKey(had.Host), released)
	if b, h, err := r.Owners(t.Context()); err != nil || len(b)+len(h) != 0 {
		t.Errorf("released claims have owners: %v %v %v", b, h, err)
	}
	if back, err := r.Claim(t.Context(), q); err != nil || !back.Equal(had) {
		t.Errorf("the old node comes back with %v: %v", back, err)
	}
	// No overlay address is unused: the next one is that which was released first.
	now := time.Now().UTC()
	for i := range s.Hosts() {
		o := owner{Node: "nomad/old", State: Released, Since: now.Add(-time.Duration(i%70) * time.Hour)}
		put(t, r, hostKey(s.Host(i)), o)
	}
	if other, err := r.Claim(t.Context(), request(s, 2)); err != nil || other.Host != s.Host(69) {
		t.Errorf("%v %v", other, err)
	}
}

// The claims of a node are also released if somebody has deleted its record, as the doctor proposes
// for a removed machine.
func deletedRecords(t *testing.T, r *Registry, s fabric.Settings) {
	q := request(s, 1)
	had, err := r.Claim(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Heartbeat(t.Context(), q.ID, 0); err != nil {
		t.Fatal(err)
	}
	remove(t, r, "nodes/"+string(q.ID))
	records, err := r.Records(t.Context())
	rec, ok := records[q.ID]
	if err != nil || !ok || time.Since(rec.LastSeen) > time.Minute {
		t.Fatalf("%v %v", records, err)
	}
	// A node that has come back is not released.
	if _, err := r.Claim(t.Context(), q); err != nil {
		t.Fatal(err)
	}
	if err := r.Release(t.Context(), rec); !errors.Is(err, ErrConflict) {
		t.Errorf("release of a node that has published its record again: %v", err)
	}
	if back, err := r.Claim(t.Context(), q); err != nil || back.Host != had.Host {
		t.Errorf("%v, want %v: %v", back, had, err)
	}
	remove(t, r, "nodes/"+string(q.ID))
	if records, err = r.Records(t.Context()); err == nil {
		err = r.Release(t.Context(), records[q.ID])
	}
	if err != nil {
		t.Fatal(err)
	}
	if b, h, err := r.Owners(t.Context()); err != nil || len(b)+len(h) != 0 {
		t.Errorf("%v %v still have owners: %v", b, h, err)
	}
	if records, err := r.Records(t.Context()); err != nil || len(records) != 0 {
		t.Errorf("%v %v", records, err)
	}
}

func noFreeBlock(t *testing.T, r *Registry, s fabric.Settings) {
	for i := range s.Blocks() {
		put(t, r, blockKey(s.Block(i)), owner{Node: "nomad/other", State: Active})
	}
	start := time.Now()
	_, err := r.Claim(t.Context(), request(s, 1))
	const want = "burstCIDR 10.77.0.0/19 has no free block: 64 of 64 are in use"
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v", err)
	}
	speed.AtMost(t, "the refusal", time.Since(start), 5*time.Second)
}

// If no second block is free, the node still publishes its record with the first one. The other
// nodes need it to reach its pods.
func lastBlock(t *testing.T, r *Registry, s fabric.Settings) {
	q := request(s, 1)
	one, err := r.Claim(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	for i := range s.Blocks() {
		if b := s.Block(i); b != one.CIDRs[0] {
			put(t, r, blockKey(b), owner{Node: "nomad/other", State: Active})
		}
	}
	remove(t, r, "nodes/"+string(q.ID))
	q.Blocks, q.Held, q.HeldHost = 2, one.CIDRs, one.Host
	if again, err := r.Claim(t.Context(), q); err != nil || !again.Equal(one) {
		t.Errorf("%v, want %v: %v", again, one, err)
	}
	if l, err := r.List(t.Context(), q.ID); err != nil || l.Incomplete != nil {
		t.Errorf("its record is missing: %v %v", l.Incomplete, err)
	}
}

// After Consul has lost its data, a node claims the block and address that it holds.
func lostClaims(t *testing.T, r *Registry, s fabric.Settings) {
	q := request(s, 1)
	q.Held, q.HeldHost = []netip.Prefix{s.Block(40)}, s.Host(33)
	node, err := r.Claim(t.Context(), q)
	if err != nil || !slices.Equal(node.CIDRs, q.Held) || node.Host != q.HeldHost {
		t.Errorf("%v %v", node, err)
	}
}

func secondBlock(t *testing.T, r *Registry, s fabric.Settings) {
	q := request(s, 1)
	one, err := r.Claim(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	q.Blocks = 2
	two, err := r.Claim(t.Context(), q)
	if err != nil || len(two.CIDRs) != 2 || !slices.Contains(two.CIDRs, one.CIDRs[0]) {
		t.Errorf("%v, then %v: %v", one, two, err)
	}
}

func kubernetesNode(t *testing.T, r *Registry, s fabric.Settings) {
	q := Request{ID: "k8s/a", Settings: s, MTU: 1450, Endpoint: netip.MustParseAddr("192.0.2.9"),
		PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.3.0/24")}}
	node, err := r.Claim(t.Context(), q)
	if err != nil || !slices.Equal(node.CIDRs, q.PodCIDRs) || !s.HostCIDR.Contains(node.Host) {
		t.Errorf("%v %v", node, err)
	}
	q.ID, q.PodCIDRs = "k8s/b", []netip.Prefix{netip.MustParsePrefix("10.245.0.0/24")}
	if _, err := r.Claim(t.Context(), q); err == nil || !strings.Contains(err.Error(), "in none of clusterCIDRs") {
		t.Errorf("claim with a range outside clusterCIDRs: %v", err)
	}
}

func changeSettings(t *testing.T, r *Registry, s fabric.Settings) {
	if _, err := r.Claim(t.Context(), request(s, 1)); err != nil {
		t.Fatal(err)
	}
	other := s
	other.BlockBits = 26
	if err := r.SetSettings(t.Context(), other); err == nil ||
		!strings.Contains(err.Error(), "while there are claims (2)") {
		t.Errorf("new blockBits while there are claims: %v", err)
	}
	other = s
	other.Backend = fabric.BackendWireGuard
	if err := r.SetSettings(t.Context(), other); err == nil ||
		!strings.Contains(err.Error(), "backend cannot change while there are claims (2)") {
		t.Errorf("new backend while there are claims: %v", err)
	}
	other = s
	other.ServiceCIDR = netip.MustParsePrefix("10.96.0.0/16")
	if err := r.SetSettings(t.Context(), other); err != nil {
		t.Error(err)
	}
	node := Request{ID: "k8s/a", Settings: s, MTU: 1450, Endpoint: netip.MustParseAddr("192.0.2.9"),
		PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.3.0/24")}}
	if _, err := r.Claim(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	other.ClusterCIDRs = nil // missing in the file
	if err := r.SetSettings(t.Context(), other); err == nil || !strings.Contains(err.Error(), "would reject node k8s/a") {
		t.Errorf("clusterCIDRs without a node's range: %v", err)
	}
	other.ClusterCIDRs = []netip.Prefix{netip.MustParsePrefix("10.244.0.0/20"), netip.MustParsePrefix("10.250.0.0/16")}
	if err := r.SetSettings(t.Context(), other); err != nil {
		t.Errorf("other clusterCIDRs that contain all ranges: %v", err)
	}
	if err := r.DeleteAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Settings(t.Context()); !errors.Is(err, ErrNoSettings) {
		t.Errorf("a fabric without settings: %v", err)
	}
}

// startWatcher runs a watcher, and returns its lists and health results.
func startWatcher(t *testing.T, r *Registry, self fabric.ID, parts int) (<-chan List, <-chan error) {
	lists, healths := make(chan List, 100), make(chan error, 1000)
	w := &Watcher{Registry: r, Self: self, Parts: parts, Handle: func(l List) { lists <- l },
		Health: func(err error) { healths <- err }}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { w.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	return lists, healths
}

// until waits for a list that is ok.
func until[L any](t *testing.T, lists <-chan L, what string, ok func(L) bool) L {
	t.Helper()
	limit := time.After(30 * time.Second)
	for {
		select {
		case l := <-lists:
			if ok(l) {
				return l
			}
		case <-limit:
			t.Fatalf("no list with %s", what)
		}
	}
}

func watchAll(t *testing.T, r *Registry, s fabric.Settings) {
	if _, err := r.Claim(t.Context(), request(s, 1)); err != nil {
		t.Fatal(err)
	}
	lists, _ := startWatcher(t, r, "nomad/01", 1)
	until(t, lists, "this node", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 1 })
	var durations []time.Duration
	for i := 2; i < 12; i++ {
		start := time.Now()
		if _, err := r.Claim(t.Context(), request(s, i)); err != nil {
			t.Fatal(err)
		}
		until(t, lists, "the new node", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == i })
		durations = append(durations, time.Since(start))
	}
	slices.Sort(durations)
	t.Logf("from the start of a claim until another node has the record: p50 %s, max %s",
		durations[len(durations)/2], durations[len(durations)-1])
	incomplete := func(want string) {
		t.Helper()
		until(t, lists, want, func(l List) bool {
			return l.Incomplete != nil && strings.Contains(l.Incomplete.Error(), want)
		})
	}
	put(t, r, "nodes/nomad/99", "not a record")
	incomplete("1 records cannot be read")
	remove(t, r, "nodes/")
	incomplete(".keep is missing")
	put(t, r, sentinel, struct{}{})
	incomplete("own record, nodes/nomad/01, is missing")
	if _, err := r.Claim(t.Context(), request(s, 1)); err != nil {
		t.Fatal(err)
	}
	until(t, lists, "this node again", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 1 })
}

// No part contains the sentinel. So when a node is missing, the watcher must read the sentinel.
func watchInParts(t *testing.T, r *Registry, s fabric.Settings) {
	for i := range 12 {
		if _, err := r.Claim(t.Context(), request(s, i)); err != nil {
			t.Fatal(err)
		}
	}
	lists, _ := startWatcher(t, r, "nomad/01", Parts)
	until(t, lists, "all nodes", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 12 })
	start := time.Now()
	if _, err := r.Claim(t.Context(), request(s, 12)); err != nil {
		t.Fatal(err)
	}
	until(t, lists, "the new node", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 13 })
	t.Logf("from the start of a claim until another node has the record: %s", time.Since(start))
	remove(t, r, "nodes/nomad/05")
	until(t, lists, "one node fewer", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 12 })
	put(t, r, "nodes/k8s/f9", "not a record")
	until(t, lists, "a broken record", func(l List) bool { return l.Incomplete != nil && len(l.Broken) == 1 })
	remove(t, r, "nodes/k8s/f9")
	until(t, lists, "no broken record", func(l List) bool { return l.Incomplete == nil })
	remove(t, r, nodesDir) // the sentinel first
	until(t, lists, "no nodes", func(l List) bool {
		if l.Incomplete == nil && len(l.Nodes) < 12 {
			t.Errorf("the list of an emptied Consul is complete, with %d nodes", len(l.Nodes))
		}
		return len(l.Nodes) == 0
	})
	// The own record alone is not a complete list.
	if _, err := r.Claim(t.Context(), request(s, 1)); err != nil {
		t.Fatal(err)
	}
	until(t, lists, "only this node", func(l List) bool {
		return len(l.Nodes) == 1 && l.Incomplete != nil && strings.Contains(l.Incomplete.Error(), ".keep is missing")
	})
	put(t, r, sentinel, struct{}{})
	until(t, lists, "a complete list again", func(l List) bool { return l.Incomplete == nil && len(l.Nodes) == 1 })
}

func TestMayDivide(t *testing.T) {
	if err := CheckParts("nomad/0b7d3c52-0000-4000-8000-000000000001"); err != nil {
		t.Error(err)
	}
	if err := CheckParts("nomad/machine"); err == nil || !strings.Contains(err.Error(), "machine") {
		t.Error(err)
	}
}

// When the server was killed or has hung, no complete list lacks a node, and the next change
// arrives soon.
func TestWatchThroughOutages(t *testing.T) {
	for _, parts := range []int{1, Parts} {
		t.Run(fmt.Sprint("Consul ", parts), func(t *testing.T) {
			t.Parallel()
			r, s, srv := open(t, false)
			throughOutages(t, r, s, srv, parts)
		})
	}
	t.Run("Kubernetes", func(t *testing.T) {
		t.Parallel()
		r, s, srv := openKubernetes(t)
		throughOutages(t, r, s, srv, 1)
	})
}

func throughOutages(t *testing.T, r *Registry, s fabric.Settings, srv server, parts int) {
	if _, err := r.Claim(t.Context(), request(s, 1)); err != nil {
		t.Fatal(err)
	}
	lists, healths := startWatcher(t, r, "nomad/01", parts)
	until(t, lists, "this node", func(l List) bool { return l.Incomplete == nil })
	for i, outage := range []struct {
		name     string
		down, up func()
		atMost   time.Duration
	}{
		{"killed", srv.Stop, srv.Up, 15 * time.Second},
		{"frozen", srv.Freeze, srv.Thaw, 15 * time.Second},
	} {
		for len(healths) > 0 {
			<-healths
		}
		outage.down()
		for err := range healths {
			if err != nil {
				break
			}
		}
		outage.up()
		start := time.Now()
		if _, err := r.Claim(t.Context(), request(s, 2+i)); err != nil {
			t.Fatal(err)
		}
		limit := time.After(outage.atMost)
		for seen := false; !seen; {
			select {
			case l := <-lists:
				if l.Incomplete == nil && len(l.Nodes) < 1+i {
					t.Errorf("%s: a complete list with %d nodes", outage.name, len(l.Nodes))
				}
				seen = len(l.Nodes) == 2+i
			case <-limit:
				t.Fatalf("%s: no list after %s", outage.name, outage.atMost)
			}
		}
		t.Logf("%s: the next change arrived %s after the store was back", outage.name, time.Since(start))
	}
}

// A server that lags behind does not know that its list is incomplete. So the leader must answer
// the first query, and the first one after an error or a lower index.
func TestOnlyTheLeaderTakesAway(t *testing.T) {
	type query struct{ index, stale string }
	requests := make(chan query, 100)
	var n atomic.Int64
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if !strings.HasSuffix(req.URL.Path, "/nodes/") {
			return // a ping
		}
		q := req.URL.Query()
		stale := "no"
		if q.Has("stale") {
			stale = "yes"
		}
		select {
		case requests <- query{q.Get("index"), stale}:
		default:
		}
		index := "7"
		switch n.Add(1) {
		case 2: // a server that lags behind
			index = "5"
		case 4:
			http.Error(w, "rpc error: EOF", http.StatusInternalServerError)
			return
		}
		w.Header().Set("X-Consul-Index", index)
		w.Header().Set("X-Consul-KnownLeader", "true")
		fmt.Fprint(w, "[]")
	}))
	defer srv.Close()
	c, err := api.NewClient(&api.Config{Address: srv.URL})
	if err != nil {
		t.Fatal(err)
	}
	startWatcher(t, New(c, "test"), "nomad/01", 1)
	for i, want := range []query{{"", "no"}, {"7", "yes"}, {"", "no"}, {"7", "yes"}, {"", "no"}} {
		select {
		case got := <-requests:
			if got != want {
				t.Errorf("request %d: index %q, stale %s, want %q and %s", i, got.index, got.stale, want.index, want.stale)
			}
		case <-time.After(30 * time.Second):
			t.Fatalf("no request %d", i)
		}
	}
}

// If the token may not read all keys, no list is complete.
func TestListsThatRightsHaveCut(t *testing.T) {
	r, s, srv := open(t, true)
	for i := range 3 {
		if _, err := r.Claim(t.Context(), request(s, i)); err != nil {
			t.Fatal(err)
		}
	}
	policies := 0
	policy := func(rules string) *Registry {
		policies++
		p, _, err := srv.Client.ACL().PolicyCreate(&api.ACLPolicy{Name: fmt.Sprint("p", policies), Rules: rules}, nil)
		if err != nil {
			t.Fatal(err)
		}
		token, _, err := srv.Client.ACL().TokenCreate(&api.ACLToken{Policies: []*api.ACLLink{{ID: p.ID}}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := api.NewClient(&api.Config{Address: srv.Address, Token: token.SecretID})
		if err != nil {
			t.Fatal(err)
		}
		return New(c, "test")
	}
	// The policy in deploy/ has all permissions that an agent needs.
	deployed, err := os.ReadFile("../../deploy/consul/netbridge-agent.hcl")
	if err != nil {
		t.Fatal(err)
	}
	full := policy(strings.ReplaceAll(string(deployed), "/default/", "/test/"))
	if _, err := full.Claim(t.Context(), request(s, 3)); err != nil {
		t.Errorf("with the deployed policy: %v", err)
	}
	all, _ := startWatcher(t, full, "nomad/03", 1)
	if l := until(t, all, "anything", func(List) bool { return true }); l.Incomplete != nil || len(l.Nodes) != 4 {
		t.Errorf("with the deployed policy: %d nodes, %v", len(l.Nodes), l.Incomplete)
	}
	if err := full.SetSettings(t.Context(), s); err == nil {
		t.Error("an agent can write the settings")
	}
	// A Nomad client with the policy of a Kubernetes node: the claim fails at once, and does not
	// retry as after a conflict.
	wrong := policy(strings.NewReplacer("/default/", "/test/", "nodes/nomad/", "nodes/k8s/").Replace(string(deployed)))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := wrong.Claim(ctx, request(s, 4)); !errors.Is(err, ErrDenied) ||
		!strings.Contains(err.Error(), "netbridge/v1/test/nodes/nomad/04") {
		t.Errorf("claim without permission to write the record: %v", err)
	}
	if blocks, _, err := full.claims(t.Context()); err != nil || len(blocks) != 4 {
		t.Errorf("a denied claim has written something: %v %v", blocks, err)
	}
	part := policy(`key_prefix "netbridge/v1/test/nodes/.keep" { policy = "read" }
key_prefix "netbridge/v1/test/nodes/nomad/01" { policy = "read" }
key_prefix "netbridge/v1/test/blocks/10.77.0" { policy = "read" }`)
	lists, _ := startWatcher(t, part, "nomad/01", 1)
	l := until(t, lists, "anything", func(List) bool { return true })
	if l.Incomplete == nil || !strings.Contains(l.Incomplete.Error(), "may not read all") {
		t.Errorf("a list of %d of 4 nodes: %v", len(l.Nodes), l.Incomplete)
	}
	if _, _, err := part.claims(t.Context()); err == nil || !strings.Contains(err.Error(), "may not read all") {
		t.Errorf("claims that the token may not read: %v", err)
	}
	// Without any permission.
	none, healths := startWatcher(t, policy(`key_prefix "other/" { policy = "read" }`), "nomad/01", 1)
	for limit, done := time.After(30*time.Second), false; !done; {
		select {
		case l := <-none:
			if l.Incomplete == nil {
				t.Error("an empty list is complete")
			}
			done = true
		case err := <-healths:
			done = err != nil
		case <-limit:
			t.Fatal("neither a list nor an error")
		}
	}
}
