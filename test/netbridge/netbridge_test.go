package netbridge

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/hashicorp/consul/api"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/guard"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// TestNetbridge tests failures on one testbed, one after another. After each, the network must be as before.
//
//test:lane test-netbridge-short test-speed
func TestNetbridge(t *testing.T) {
	b := newTestbed(t)
	runSteps(t, b, b, []step[*testbed]{
		{"all pods and hosts reach each other", allReachable},
		{"large packets", largePackets},
		{"VXLAN packets are not encrypted", readable},
		{"agents killed", agentsKilled},
		{"Consul killed, KV emptied", consulGone},
		{"start without Consul", coldStart},
		{"peer removed while the agent was down", staleRoute},
		{"device and rules removed", healed},
		{"block claimed by another node", fenced},
		{"a second block", secondBlock},
	})
}

// Three agents and Consul share the cores here. Other tests beside them would decide the result.
//
//test:lane netbridge-alone test-speed
func TestNewHosts(t *testing.T) {
	b := newTestbed(t)
	runSteps(t, b, b, []step[*testbed]{
		{"new hosts", newHosts},
		{"status and metrics", statusAndMetrics},
		{"network removed from a machine", removed},
		{"unreachable routes come first", unreachableFirst},
	})
}

// All pods and hosts connect to each other over TCP. Each server sees the client's own address.
func allReachable(t *testing.T, b *testbed, pods []*pod) {
	type endpoint struct {
		ns   *netlab.NS
		name string
		ip   string
	}
	var endpoints []endpoint
	for _, p := range pods {
		endpoints = append(endpoints, endpoint{p.NS, "pod on " + p.host.Name, p.ip})
	}
	for _, h := range b.hosts {
		st, err := h.status()
		if err != nil {
			t.Fatal(err)
		}
		endpoints = append(endpoints, endpoint{h.NS, "host " + h.Name, st.Own.Host.String()})
	}
	n := 0
	for _, from := range endpoints {
		for _, to := range endpoints {
			if from.ns == to.ns {
				continue
			}
			seen, err := sourceSeen(from.ns, to.ns, to.ip, 65536)
			if err != nil {
				t.Errorf("%s to %s: %v", from.name, to.name, err)
				continue
			}
			// A host connects to its own pods from the address of the bridge.
			local := strings.TrimPrefix(from.name, "host ") == strings.TrimPrefix(to.name, "pod on ")
			if seen != from.ip && !local {
				t.Errorf("%s to %s: got source address %s, want %s", from.name, to.name, seen, from.ip)
			}
			n++
		}
	}
	t.Logf("%d connections succeeded", n)
	// Two pods on one host, in spite of Docker's firewall policy. Outside of the network, a pod has the address of its
	// host.
	other := pods[0].host.pod()
	if seen, err := sourceSeen(pods[0].NS, other.NS, other.ip, 10); err != nil || seen != pods[0].ip {
		t.Errorf("between pods on one host: got source address %s, error %v, want %s", seen, err, pods[0].ip)
	}
	if seen, err := sourceSeen(pods[0].NS, b.underlay, "192.168.101.1", 10); err != nil ||
		seen != pods[0].host.ep.String() {
		t.Errorf("from a pod to the outside: got source address %s, error %v, want %s", seen, err, pods[0].host.ep)
	}
}

// sendUDP sends a UDP packet that must not be fragmented.
func sendUDP(from, to *pod, size int) error {
	var in net.PacketConn
	err := to.Do(func() (err error) {
		in, err = net.ListenPacket("udp4", to.ip+":0")
		return err
	})
	if err != nil {
		return err
	}
	defer in.Close()
	var out net.Conn
	err = from.Do(func() (err error) {
		d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) {
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)
			})
		}}
		out, err = d.Dial("udp4", in.LocalAddr().String())
		return err
	})
	if err != nil {
		return err
	}
	defer out.Close()
	for range 3 { // the first one may only discover the path's MTU
		if _, err = out.Write(make([]byte, size)); err == nil {
			_ = in.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
			if _, _, err = in.ReadFrom(make([]byte, 2000)); err == nil {
				return nil
			}
		}
	}
	return err
}

// Packets up to the overlay's MTU arrive, and sending larger ones returns an error. Then the underlay of one host gets
// a smaller MTU, and the other hosts adapt.
func largePackets(t *testing.T, b *testbed, pods []*pod) {
	const headers = 28
	a, z := pods[0], pods[1]
	if err := sendUDP(a, z, 1450-headers); err != nil {
		t.Errorf("1450 bytes: %v", err)
	}
	if err := sendUDP(a, z, 1451-headers); !errors.Is(err, syscall.EMSGSIZE) {
		t.Errorf("1451 bytes: got error %v, want EMSGSIZE", err)
	}
	h := z.host
	h.kill()
	h.Run("ip link set eth0 mtu 1400")
	b.underlay.Run("ip link set p12 mtu 1400")
	h.start()
	for _, o := range b.hosts {
		if o != h {
			o.waitFor("smaller MTU", func(st agent.Status) bool { return st.Peers[h.id].MTU == 1350 && len(st.Drift) == 0 })
		}
	}
	if err := sendUDP(a, z, 1350-headers); err != nil {
		t.Errorf("1350 bytes to the host with the smaller MTU: %v", err)
	}
	if err := sendUDP(a, z, 1351-headers); !errors.Is(err, syscall.EMSGSIZE) {
		t.Errorf("1351 bytes to the host with the smaller MTU: got error %v, want EMSGSIZE", err)
	}
	for _, p := range []*pod{pods[0], pods[2]} {
		if _, err := sourceSeen(p.NS, z.NS, z.ip, 1<<16); err != nil {
			t.Errorf("64 KiB from %s to the host with the smaller MTU: %v", p.host.Name, err)
		}
	}
	h.kill()
	h.Run("ip link set eth0 mtu 1500")
	b.underlay.Run("ip link set p12 mtu 1500")
	h.start()
	for _, o := range b.hosts {
		o.waitFor("larger MTU", func(st agent.Status) bool {
			return (o == h && st.Own.MTU == 1450 || st.Peers[h.id].MTU == 1450) && len(st.Drift) == 0
		})
	}
}

// deviceIndex returns the interface index of the overlay's device.
func deviceIndex(h *host) string {
	out := h.Run("ip -o link show " + h.device)
	return strings.SplitN(out, ":", 2)[0]
}

// A restart of agents, as in an upgrade, loses no packet and keeps the device.
func agentsKilled(t *testing.T, b *testbed, pods []*pod) {
	const rounds = 5
	before := map[fabric.ID]string{}
	for _, h := range b.hosts {
		before[h.id] = deviceIndex(h)
	}
	lost, wrongSource := b.countLoss(t, pods, func() {
		for range rounds {
			for _, h := range b.hosts {
				h.kill()
				h.start()
			}
			for _, h := range b.hosts {
				h.waitSettled()
			}
		}
	})
	if lost != 0 || wrongSource != 0 {
		t.Errorf("%d packets lost, %d with a wrong source over %d restarts", lost, wrongSource, rounds*len(b.hosts))
	}
	for _, h := range b.hosts {
		if now := deviceIndex(h); now != before[h.id] {
			t.Errorf("%s: the device was replaced: got index %s, want %s", h.id, now, before[h.id])
		}
	}
}

// Consul stops, starts again, loses all records of the fabric, and gets the settings again. No packet is lost, and
// every node keeps its addresses.
func consulGone(t *testing.T, b *testbed, pods []*pod) {
	own := map[fabric.ID]fabric.Node{}
	for _, h := range b.hosts {
		st, err := h.status()
		if err != nil {
			t.Fatal(err)
		}
		own[h.id] = st.Own
	}
	lost, wrongSource := b.countLoss(t, pods, func() {
		b.consul.Stop()
		for _, h := range b.hosts {
			h.waitFor("report of the outage", func(st agent.Status) bool { return st.Consul != "" })
		}
		time.Sleep(outage(t, 10*time.Second))
		// New pods on known hosts do not need Consul.
		p := pods[0].host.pod()
		if seen, err := sourceSeen(p.NS, pods[1].NS, pods[1].ip, 10); err != nil || seen != p.ip {
			t.Errorf("new pod without Consul: got source address %s, error %v, want %s", seen, err, p.ip)
		}
		b.consul.Up()
		for _, h := range b.hosts {
			h.waitSettled()
		}
		if _, err := b.consul.Client.KV().DeleteTree("netbridge/", nil); err != nil {
			t.Fatal(err)
		}
		for _, h := range b.hosts {
			h.waitFor("report of an incomplete list",
				func(st agent.Status) bool { return st.Incomplete != "" && len(st.Peers) == 2 })
		}
		time.Sleep(2 * audit)
		b.set()
		for _, h := range b.hosts {
			h.waitFor("state without problems", func(st agent.Status) bool {
				return st.Incomplete == "" && len(st.Peers) == 2 && len(st.Drift) == 0 && len(st.Problems) == 0
			})
		}
	})
	if lost != 0 || wrongSource != 0 {
		t.Errorf("%d packets lost, %d with a wrong source", lost, wrongSource)
	}
	for _, h := range b.hosts {
		if st, err := h.status(); err != nil || !st.Own.Equal(own[h.id]) {
			t.Errorf("%s: got %v, error %v, want %v", h.id, st.Own, err, own[h.id])
		}
	}
}

// audit is the interval at which the agent checks its configuration of the kernel.
const audit = 10 * time.Second

// A machine that boots without Consul gets its peers from the agent's state file.
func coldStart(t *testing.T, b *testbed, pods []*pod) {
	h := pods[1].host
	b.consul.Stop()
	h.kill()
	h.Run("ip link del nb0")
	h.Run("nft flush ruleset")
	began := time.Now()
	h.start()
	h.waitFor("complete list of peers", func(st agent.Status) bool { return len(st.Peers) == 2 && len(st.Drift) == 0 })
	t.Logf("the agent was ready after %s", time.Since(began))
	for _, p := range []*pod{pods[0], pods[2]} {
		if seen, err := sourceSeen(p.NS, pods[1].NS, pods[1].ip, 10); err != nil || seen != p.ip {
			t.Errorf("from %s: got source address %s, error %v, want %s", p.host.Name, seen, err, p.ip)
		}
	}
	b.consul.Up()
	for _, h := range b.hosts {
		h.waitSettled()
	}
}

// claim creates the record of a node that has no agent.
func (b *testbed) claim(t *testing.T, n int) (fabric.ID, fabric.Node) {
	t.Helper()
	id := fabric.ID(fmt.Sprintf("nomad/ghost%03d", n))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	node, err := b.registry.Claim(ctx, registry.Request{ID: id, Settings: b.settings, Blocks: 1, MTU: 1450,
		Endpoint: netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n)})})
	if err != nil {
		t.Fatal(err)
	}
	return id, node
}

// deleteRecord deletes the record of a node.
func (b *testbed) deleteRecord(t *testing.T, id fabric.ID) {
	t.Helper()
	if _, err := b.consul.Client.KV().Delete("netbridge/v1/"+fabricName+"/nodes/"+string(id), nil); err != nil {
		t.Fatal(err)
	}
}

// An agent removes the configuration of a peer that was removed while the agent was down.
func staleRoute(t *testing.T, b *testbed, _ []*pod) {
	id, node := b.claim(t, 1)
	h := b.hosts[0]
	h.waitFor("new peer", func(st agent.Status) bool { return len(st.Peers) == 3 && len(st.Drift) == 0 })
	route := node.CIDRs[0].String()
	if out := h.Run("ip route"); !strings.Contains(out, route) {
		t.Fatalf("no route to %s:\n%s", route, out)
	}
	h.kill()
	b.deleteRecord(t, id)
	h.start()
	h.waitFor("list of two peers",
		func(st agent.Status) bool { return len(st.Peers) == 2 && st.Incomplete == "" && len(st.Drift) == 0 })
	out := h.Run("ip route") + h.Run("bridge fdb show dev nb0") + h.Run("ip neigh show dev nb0")
	for _, left := range []string{route, node.Host.String() + " ", node.Endpoint.String(), id.MAC().String()} {
		if strings.Contains(out, left) {
			t.Errorf("%s was not removed:\n%s", left, out)
		}
	}
}

// The agent immediately restores what another program removes, and source addresses are right again.
func healed(t *testing.T, b *testbed, pods []*pod) {
	nom2, k8s1 := pods[1].host, pods[2].host
	for _, c := range []struct {
		what    string
		on      *host
		line    string
		limit   time.Duration
		restore func() // creates again what the command removed of other programs
	}{
		{"the device", nom2, "ip link del nb0", time.Second, func() {}},
		{"a route", nom2, "ip route del 10.244.1.0/24", time.Second, func() {}},
		{"all rules", k8s1, "nft flush ruleset", 10 * time.Second, k8s1.flannel},
		{"iptables' nat", k8s1, "iptables -t nat -F", 10 * time.Second, k8s1.flannel},
	} {
		b.waitAllSettled()
		s := newStream(t, pods[2], pods[1])
		began := time.Now()
		c.on.Run(c.line)
		c.restore()
		var last time.Duration
		for time.Since(began) < max(c.limit, last)+2*time.Second {
			if seen, err := sourceSeen(pods[2].NS, pods[1].NS, pods[1].ip, 10); err != nil || seen != pods[2].ip {
				if last = time.Since(began); last > time.Minute {
					t.Fatalf("removed %s: a new connection still has the source %q and the error %v", c.what, seen, err)
				}
			}
			time.Sleep(20 * time.Millisecond)
		}
		_, lost, text := s.end()
		speed.AtMost(t, "removed "+c.what+": new connections fail", last, c.limit)
		// The stream has one packet for each millisecond.
		speed.AtMost(t, "removed "+c.what+": the stream loses packets ("+text+")", time.Duration(lost)*time.Millisecond, c.limit)
	}
	b.waitAllSettled()
}

func (b *testbed) waitAllSettled() {
	b.t.Helper()
	for _, h := range b.hosts {
		h.waitSettled()
	}
}

// If another node owns a node's block in Consul, the agent allocates no more addresses and does not overwrite the
// record. Existing pods keep working.
func fenced(t *testing.T, b *testbed, pods []*pod) {
	h := pods[0].host
	restore := b.steal(t, h)
	h.kill()
	h.start()
	h.waitFor("fenced state", func(st agent.Status) bool { return strings.Contains(st.Fenced, "nomad/thief") })
	if _, err := h.tryPod(); err == nil || !strings.Contains(err.Error(), "address allocation stopped") ||
		!strings.Contains(err.Error(), "nomad/thief") {
		t.Errorf("create a pod: got error %v, want one that names nomad/thief", err)
	}
	if seen, err := sourceSeen(pods[1].NS, pods[0].NS, pods[0].ip, 10); err != nil || seen != pods[1].ip {
		t.Errorf("to an existing pod: got source address %s, error %v, want %s", seen, err, pods[1].ip)
	}
	restore()
	h.waitSettled()
	h.pod()
}

// steal makes another node the owner of the host's block. restore undoes this. It fails the test if the record was
// overwritten.
func (b *testbed) steal(t *testing.T, h *host) (restore func()) {
	t.Helper()
	st, err := h.status()
	if err != nil {
		t.Fatal(err)
	}
	key := "netbridge/v1/" + fabricName + "/blocks/" + strings.ReplaceAll(st.Own.CIDRs[0].String(), "/", "-")
	kv := b.consul.Client.KV()
	mine, _, err := kv.Get(key, nil)
	if err != nil || mine == nil {
		t.Fatal(mine, err)
	}
	theft, _ := json.Marshal(map[string]string{"node": "nomad/thief", "state": "active"})
	if _, err := kv.Put(&api.KVPair{Key: key, Value: theft}, nil); err != nil {
		t.Fatal(err)
	}
	return func() {
		if now, _, err := kv.Get(key, nil); err != nil || string(now.Value) != string(theft) {
			t.Errorf("the record was overwritten: got %s, error %v", now.Value, err)
		}
		if _, err := kv.Put(&api.KVPair{Key: key, Value: mine.Value}, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// A client claims another block before its first one is full, and pods in both are reachable.
func secondBlock(t *testing.T, b *testbed, pods []*pod) {
	h := pods[1].host
	for st := h.waitFor("status", func(agent.Status) bool { return true }); st.Used < 12; st.Used++ {
		h.pod()
	}
	began := time.Now()
	st := h.waitFor("second block", func(st agent.Status) bool { return len(st.Own.CIDRs) == 2 && st.Addresses == 26 })
	speed.AtMost(t, "the claim of a second block", time.Since(began), 5*time.Second)
	for _, o := range b.hosts {
		o.waitFor("peer with two blocks",
			func(o agent.Status) bool { return o.ID == h.id || len(o.Peers[h.id].CIDRs) == 2 && len(o.Drift) == 0 })
	}
	first, second := netip.MustParsePrefix(pods[1].ip+"/28").Masked(), false
	for range 4 {
		p := h.pod()
		second = second || !first.Contains(netip.MustParseAddr(p.ip))
		for _, from := range []*pod{pods[0], pods[1], pods[2]} {
			if seen, err := sourceSeen(from.NS, p.NS, p.ip, 10); err != nil || seen != from.ip {
				t.Errorf("to %s: got source address %s, error %v, want %s", p.ip, seen, err, from.ip)
			}
		}
	}
	if !second {
		t.Errorf("no pod has an address in the second block of %v", st.Own.CIDRs)
	}
	h.waitSettled()
}

// watchRoutes returns a function that reports whether the host has got a route to exactly this range since. Lists of
// all routes would take the CPU from the agents, the more so the more peers they have.
func (h *host) watchRoutes(t *testing.T) (added func(netip.Prefix) bool) {
	var seen sync.Map
	updates := make(chan netlink.RouteUpdate)
	options := netlink.RouteSubscribeOptions{ReceiveBufferSize: 8 << 20, ReceiveBufferForceSize: true}
	err := h.Do(func() error { return netlink.RouteSubscribeWithOptions(updates, t.Context().Done(), options) })
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for u := range updates {
			if u.Type == unix.RTM_NEWROUTE {
				seen.Store(u.Dst.String(), true)
			}
		}
	}()
	return func(to netip.Prefix) bool {
		_, found := seen.Load(to.String())
		return found
	}
}

// admits reports whether the host's firewall accepts overlay packets from the endpoint.
func (h *host) admits(endpoint netip.Addr) bool {
	found := false
	_ = h.Do(func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		elements, err := c.GetSetElements(&nftables.Set{Name: "peers",
			Table: &nftables.Table{Name: guard.Table, Family: nftables.TableFamilyIPv4}})
		found = slices.ContainsFunc(elements,
			func(e nftables.SetElement) bool { return bytes.Equal(e.Key, endpoint.AsSlice()) })
		return err
	})
	return found
}

// Measures the time until all hosts have a route to a new node and accept its packets.
func newHosts(t *testing.T, b *testbed, _ []*pod) {
	hasRoute := map[*host]func(netip.Prefix) bool{}
	for _, h := range b.hosts {
		hasRoute[h] = h.watchRoutes(t)
	}
	measure := func(from, n int) []time.Duration {
		var took []time.Duration
		for i := from; i < from+n; i++ {
			routes := make(chan error, len(b.hosts))
			began := time.Now()
			_, node := b.claim(t, i)
			for _, h := range b.hosts {
				go func() {
					for time.Since(began) < 10*time.Second {
						if hasRoute[h](node.CIDRs[0]) && h.admits(node.Endpoint) {
							routes <- nil
							return
						}
						time.Sleep(2 * time.Millisecond)
					}
					routes <- fmt.Errorf("%s has no route to %s", h.Name, node.CIDRs[0])
				}()
			}
			for range b.hosts {
				if err := <-routes; err != nil {
					t.Fatal(err)
				}
			}
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		return took
	}
	check := func(took []time.Duration, how string) {
		// The goals on an idle machine are half of this.
		speed.AtMost(t, "the median until all hosts have the route, with "+how, took[len(took)/2], 300*time.Millisecond)
		speed.AtMost(t, "the longest of these", took[len(took)-1], time.Second)
	}
	few := measure(10, 20)
	check(few, "few peers")
	for i := 100; i < 370; i++ {
		b.claim(t, i)
	}
	for _, h := range b.hosts {
		h.waitFor("complete list of peers",
			func(st agent.Status) bool { return len(st.Peers) == 2+20+270 && len(st.Drift) == 0 })
	}
	many := measure(400, 20)
	check(many, "300 peers")
	for _, h := range b.hosts {
		t.Logf("%s: %s", h.Name, memory(h.cmd.Process.Pid))
	}
	// If most records disappear at once, the agents keep the peers.
	if _, err := b.consul.Client.KV().DeleteTree("netbridge/v1/"+fabricName+"/nodes/nomad/ghost", nil); err != nil {
		t.Fatal(err)
	}
	for _, h := range b.hosts {
		st := h.waitFor("held peers", func(st agent.Status) bool { return len(st.Held) > 0 })
		if len(st.Held) != 310 || len(st.Peers) != 312 {
			t.Errorf("%s: got %d of %d peers held, want 310 of 312", h.Name, len(st.Held), len(st.Peers))
		}
	}
}

func memory(pid int) string {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(data)) {
		if strings.HasPrefix(line, "VmRSS") {
			return strings.Join(strings.Fields(line), " ")
		}
	}
	return "memory unknown"
}

// netbridge status and the metrics show the peers.
func statusAndMetrics(t *testing.T, b *testbed, _ []*pod) {
	h := b.hosts[0]
	out, err := exec.Command(program, "status", "--socket", filepath.Join(h.dir, "sock")).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{"nomad/nom1", " reachable", "192.168.101.11", "k8s/k8s1", "10.244.1.0/24",
		"(missing in Consul, kept)"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("status has no %q:\n%s", want, out)
		}
	}
	client := &http.Client{Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	resp, err := client.Get("http://127.0.0.1:9477/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"netbridge_consul_up 1", "netbridge_list_complete 1", "netbridge_peers 312",
		"netbridge_peers_held 310", "netbridge_fenced 0", "netbridge_addresses 13"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the metrics have no %q", want)
		}
	}
}

// netbridge remove requires that no agent and no pod is running. Then it removes the network completely.
func removed(t *testing.T, b *testbed, _ []*pod) {
	h := b.host("nomad/nom9", 1, 19)
	h.Run("iptables -P FORWARD DROP")
	h.start()
	h.waitFor("complete list of peers", func(st agent.Status) bool { return len(st.Peers) > 2 && len(st.Drift) == 0 })
	remove := func() string {
		out, err := h.Try(program, "remove", "--config", h.config)
		if err != nil {
			out += err.Error()
		}
		return out
	}
	if out := remove(); !strings.Contains(out, "the agent is still running") {
		t.Errorf("remove with a running agent: got %s", out)
	}
	p := h.pod()
	h.kill()
	if out := remove(); !strings.Contains(out, "bridge nbr0 still has 1 pods") {
		t.Errorf("remove with a pod: got %s", out)
	}
	p.Run("ip link del eth0")
	t.Log(remove())
	for what, line := range map[string]string{"devices": "ip -br link show", "routes": "ip route show proto 76",
		"tables": "nft list tables", "forwarding": "iptables -S FORWARD"} {
		out := h.Run(line)
		for _, left := range []string{"nb0", "nbr0", "netbridge", "10.77", "10.244"} {
			if strings.Contains(out, left) {
				t.Errorf("%s were not removed completely:\n%s", what, out)
			}
		}
	}
	if out := remove(); !strings.Contains(out, "nothing to remove") {
		t.Errorf("second remove: got %s", out)
	}
}
