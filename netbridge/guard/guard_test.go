package guard

import (
	"context"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func prefixes(s ...string) []netip.Prefix {
	var p []netip.Prefix
	for _, c := range s {
		p = append(p, netip.MustParsePrefix(c))
	}
	return p
}

// rules are those of a Kubernetes node.
func rules() Rules {
	return Rules{
		Device: "nb0", Cluster: prefixes("10.244.0.0/16"),
		Burst: netip.MustParsePrefix("10.77.0.0/16"), Host: netip.MustParsePrefix("10.78.0.0/20"),
		Port: 8473, Endpoints: []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.1")},
	}
}

// router is a node between a pod of the cluster and a pod on another machine. A veth pair replaces
// the overlay, because the rules match only addresses and device names.
type router struct {
	*netlab.NS
	pod, far *netlab.NS
	guard    *Guard
	file     string
}

func lab(t *testing.T) *router {
	t.Helper()
	netlab.RequireRoot(t, "ip", "nft", "iptables")
	r := &router{NS: netlab.New(t, "router"), pod: netlab.New(t, "pod"), far: netlab.New(t, "far")}
	r.file = filepath.Join(t.TempDir(), "rules.json")
	netlab.Join(r.NS, "cni0", r.pod, "eth0")
	netlab.Join(r.NS, "nb0", r.far, "eth0")
	r.Run("ip addr add 10.244.1.1/24 dev cni0")
	r.Run("ip addr add 10.78.0.1/24 dev nb0")
	r.Run("ip route add 10.77.0.0/16 via 10.78.0.2")
	r.pod.Run("ip addr add 10.244.1.2/24 dev eth0")
	r.pod.Run("ip route add default via 10.244.1.1")
	r.far.Run("ip addr add 10.78.0.2/24 dev eth0")
	r.far.Run("ip addr add 10.77.1.2/32 dev eth0")
	r.far.Run("ip route add default via 10.78.0.1")
	r.Must(func() error { return exec.Command("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward").Run() })
	r.Must(func() (err error) {
		r.guard, err = New(r.file, hclog.NewNullLogger())
		return err
	})
	return r
}

func (r *router) ensure(t *testing.T) Changes {
	t.Helper()
	var c Changes
	r.Must(func() (err error) {
		c, err = r.guard.Ensure(t.Context(), rules(), true)
		return err
	})
	return c
}

// source sends a packet from the address local, and returns the source address that a listener at
// address sees, or "nobody" if the packet does not arrive.
func source(t *testing.T, from, to *netlab.NS, address, local string) string {
	t.Helper()
	var server net.PacketConn
	to.Must(func() (err error) {
		server, err = net.ListenPacket("udp4", address)
		return err
	})
	defer server.Close()
	var client net.Conn
	from.Must(func() (err error) {
		laddr := &net.UDPAddr{IP: net.ParseIP(local)}
		client, err = net.DialUDP("udp4", laddr, server.LocalAddr().(*net.UDPAddr))
		return err
	})
	defer client.Close()
	if _, err := client.Write([]byte("who")); err != nil {
		t.Fatal(err)
	}
	if err := server.SetReadDeadline(time.Now().Add(2 * time.Second)); err != nil {
		t.Fatal(err)
	}
	_, seen, err := server.ReadFrom(make([]byte, 10))
	if err != nil {
		return "nobody"
	}
	host, _, _ := net.SplitHostPort(seen.String())
	return host
}

func (r *router) sources(t *testing.T) (out, in string) {
	t.Helper()
	return source(t, r.pod, r.far, "10.77.1.2:0", "10.244.1.2"), source(t, r.far, r.pod, "10.244.1.2:0", "10.77.1.2")
}

// flannel adds the masquerading rules of flannel: for packets that leave the cluster and, in older
// versions, for those that enter it.
func (r *router) flannel() {
	r.Run("iptables -t nat -A POSTROUTING -s 10.244.0.0/16 ! -d 224.0.0.0/4 -j MASQUERADE --random-fully")
	r.Run("iptables -t nat -A POSTROUTING ! -s 10.244.0.0/16 -d 10.244.0.0/16 -j MASQUERADE")
}

func TestSourcesAreKept(t *testing.T) {
	r := lab(t)
	r.flannel()
	if out, in := r.sources(t); out != "10.78.0.1" || in != "10.244.1.1" {
		t.Fatalf("packets are not masqueraded without the guard: %s %s", out, in)
	}
	r.ensure(t)
	check := func(what string) {
		t.Helper()
		if out, in := r.sources(t); out != "10.244.1.2" || in != "10.77.1.2" {
			t.Errorf("%s: the far pod sees %s, the local pod sees %s", what, out, in)
		}
	}
	check("flannel's rules")
	r.Run("nft add table ip other")
	out, err := r.Try("nft", "add chain ip other post { type nat hook postrouting priority srcnat - 5 ; }")
	if err != nil {
		t.Fatal(out)
	}
	r.Run("nft add rule ip other post masquerade")
	check("another table that masquerades")
	r.Run("iptables -t nat -I POSTROUTING 1 -j MASQUERADE")
	check("a masquerade rule before all others")
	r.Run("iptables -t nat -F")
	check("a flush of iptables' nat table")
	// Packets to addresses outside the fabric must still be masqueraded.
	r.flannel()
	r.far.Run("ip addr add 203.0.113.5/32 dev eth0")
	r.Run("ip route add 203.0.113.5 via 10.78.0.2")
	if out := source(t, r.pod, r.far, "203.0.113.5:0", "10.244.1.2"); out != "10.78.0.1" {
		t.Errorf("the source address outside the fabric is %s", out)
	}
}

// If a machine itself calls a Service, the kernel chooses the underlay address as the source, which
// peers do not accept. The guard must replace it by the overlay address.
func TestTheMachineCallsAService(t *testing.T) {
	r := lab(t)
	r.Run("ip link add eth0 type veth peer name out0")
	r.Run("ip link set out0 up")
	r.Run("ip link set eth0 up")
	r.Run("ip addr add 192.0.2.2/24 dev eth0")
	r.Run("ip route add default via 192.0.2.254")
	r.ensure(t)
	r.Run("nft add table ip proxy")
	if out, err := r.Try("nft", "add chain ip proxy out { type nat hook output priority -100 ; }"); err != nil {
		t.Fatal(out)
	}
	r.Run("nft add rule ip proxy out ip daddr 10.96.0.10 dnat to 10.77.1.2")
	var server net.PacketConn
	r.far.Must(func() (err error) {
		server, err = net.ListenPacket("udp4", "10.77.1.2:5353")
		return err
	})
	defer server.Close()
	r.Must(func() error {
		c, err := net.Dial("udp4", "10.96.0.10:5353")
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte("who"))
		return err
	})
	_ = server.SetReadDeadline(time.Now().Add(2 * time.Second))
	_, seen, err := server.ReadFrom(make([]byte, 10))
	if err != nil || !strings.HasPrefix(seen.String(), "10.78.0.1:") {
		t.Errorf("the far pod sees %v, want the overlay address 10.78.0.1: %v", seen, err)
	}
}

// Ensure writes the table only if it has changed, and ignores the tables of other programs.
func TestOnlyDriftIsWritten(t *testing.T) {
	r := lab(t)
	if c := r.ensure(t); !c.Written || c.Foreign {
		t.Errorf("%+v", c)
	}
	if c := r.ensure(t); c != (Changes{}) {
		t.Errorf("%+v", c)
	}
	r.Run("nft add table ip other")
	if c := r.ensure(t); c != (Changes{}) {
		t.Errorf("%+v", c)
	}
	for _, line := range []string{
		"nft flush chain ip netbridge nomasq", "nft delete table ip netbridge", "nft flush ruleset",
		"nft add rule ip netbridge forwarded counter", "nft add table ip netbridge { flags dormant ; }",
		"nft chain ip netbridge forwarded { policy drop ; }", "nft rename chain ip netbridge clamp other",
		"nft add chain ip netbridge more { type filter hook input priority 0 ; policy drop ; }",
	} {
		r.Run(line)
		if c := r.ensure(t); !c.Written || !c.Foreign {
			t.Errorf("%s: %+v", line, c)
		}
	}
	out := r.Run("nft list ruleset")
	if strings.Contains(out, "counter") || !strings.Contains(out, "snat to ip saddr") {
		t.Error(out)
	}
}

// Peers are added and removed without starting a process and without writing rules.
func TestPeersComeAndGo(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	before := r.Run("nft -a list chain ip netbridge outer")
	goal := rules()
	goal.Endpoints = nil
	for i := range 1200 {
		goal.Endpoints = append(goal.Endpoints, netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}))
	}
	ensure := func(verify bool) (c Changes) {
		r.Must(func() (err error) {
			c, err = r.guard.Ensure(t.Context(), goal, verify)
			return err
		})
		return c
	}
	start := time.Now()
	if c := ensure(false); c != (Changes{Peers: 1202}) {
		t.Errorf("%+v", c)
	}
	many := time.Since(start)
	goal.Endpoints = append(goal.Endpoints, netip.MustParseAddr("203.0.113.9"))
	start = time.Now()
	if c := ensure(false); c != (Changes{Peers: 1}) {
		t.Errorf("%+v", c)
	}
	t.Logf("1202 peers changed in %s, one more in %s", many, time.Since(start))
	if c := ensure(true); c != (Changes{}) {
		t.Errorf("a check changed a correct table: %+v", c)
	}
	out := r.Run("nft list set ip netbridge peers")
	if strings.Count(out, "198.18.") != 1200 || !strings.Contains(out, "203.0.113.9") ||
		strings.Contains(out, "192.0.2.1") {
		t.Error(out)
	}
	if now := r.Run("nft -a list chain ip netbridge outer"); now != before {
		t.Errorf("rules were written:\n%s\n%s", before, now)
	}
	// A change of the set by another program is detected and corrected. A missing table is written
	// again even without verify.
	r.Run("nft flush set ip netbridge peers")
	r.Must(func() error {
		drift, err := r.guard.Drift(t.Context())
		if len(drift) != 1 || !strings.Contains(drift[0], "set peers") {
			t.Errorf("drift %v", drift)
		}
		return err
	})
	if c := ensure(true); c != (Changes{Foreign: true, Peers: 1201}) {
		t.Errorf("%+v", c)
	}
	r.Run("nft delete table ip netbridge")
	goal.Endpoints = goal.Endpoints[1:]
	if c := ensure(false); !c.Written || !c.Foreign {
		t.Errorf("%+v", c)
	}
	if out := r.Run("nft list set ip netbridge peers"); strings.Count(out, "198.18.") != 1199 {
		t.Error(out)
	}
}

// A new agent adopts the rules of the previous one, unless another program has changed them.
func TestAdoption(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	restart := func(written, foreign bool) {
		t.Helper()
		r.Must(func() (err error) {
			r.guard, err = New(r.file, hclog.NewNullLogger())
			return err
		})
		if c := r.ensure(t); c.Written != written || c.Foreign != foreign {
			t.Errorf("%+v", c)
		}
	}
	restart(false, false)
	r.Run("nft flush chain ip netbridge nomasq")
	restart(true, true)
	restart(false, false)
	// After a boot, the table is missing, but no other program has changed it.
	r.Run("nft delete table ip netbridge")
	restart(true, false)
	if err := os.WriteFile(r.file, []byte(`{"applied":`), 0o600); err != nil {
		t.Fatal(err)
	}
	restart(true, false)
}

// Watch reports a flush of all rules. Ensure corrects the connections that started while the rules
// were missing.
func TestAFlushIsToldAndMended(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	events := make(chan string, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r.Must(func() error { return r.guard.Watch(ctx, func(what string) { events <- what }) })
	r.flannel()
	for len(events) > 0 {
		<-events
	}
	start := time.Now()
	r.Run("nft flush ruleset")
	select {
	case <-events:
		t.Logf("reported after %s", time.Since(start))
	case <-time.After(5 * time.Second):
		t.Fatal("the flush was not reported")
	}
	r.flannel()
	// A connection that starts now has the wrong source address.
	var server net.PacketConn
	r.far.Must(func() (err error) {
		server, err = net.ListenPacket("udp4", "10.77.1.2:0")
		return err
	})
	defer server.Close()
	var client net.Conn
	r.pod.Must(func() (err error) {
		client, err = net.Dial("udp4", server.LocalAddr().String())
		return err
	})
	defer client.Close()
	seen := func() string {
		if _, err := client.Write([]byte("who")); err != nil {
			t.Fatal(err)
		}
		_ = server.SetReadDeadline(time.Now().Add(2 * time.Second))
		_, from, err := server.ReadFrom(make([]byte, 10))
		if err != nil {
			return err.Error()
		}
		host, _, _ := net.SplitHostPort(from.String())
		return host
	}
	if s := seen(); s != "10.78.0.1" {
		t.Fatalf("packets are not masqueraded without the guard: %s", s)
	}
	// Ensure corrects it.
	if c := r.ensure(t); !c.Written || c.ConntrackDeleted == 0 {
		t.Errorf("%+v", c)
	}
	if s := seen(); s != "10.244.1.2" {
		t.Errorf("the source address is still %s", s)
	}
}

// With Docker, the FORWARD chain has the policy DROP. Pods must still be reachable.
func TestForwardPolicyDrop(t *testing.T) {
	r := lab(t)
	if c := r.ensure(t); c.Forward != 0 {
		t.Errorf("added unnecessary rules to iptables: %+v", c)
	}
	r.Run("iptables -P FORWARD DROP")
	if out, _ := r.sources(t); out != "nobody" {
		t.Fatalf("packets are not dropped without the guard: %s", out)
	}
	if c := r.ensure(t); c.Forward != 2 {
		t.Errorf("%+v", c)
	}
	if out, in := r.sources(t); out != "10.244.1.2" || in != "10.77.1.2" {
		t.Error(out, in)
	}
	if c := r.ensure(t); c.Forward != 0 {
		t.Errorf("second Ensure: %+v", c)
	}
}

// Only peers may send VXLAN packets, and their content must have a source address of the fabric.
func TestStrangersAreDropped(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	r.far.Run("ip addr add 192.0.2.1/32 dev eth0")
	r.far.Run("ip addr add 192.0.2.66/32 dev eth0")
	r.Run("ip route add 192.0.2.0/24 via 10.78.0.2")
	// Delete the rule for inner packets, which would also drop these addresses on nb0, to test only
	// the rule for outer packets.
	r.Run("nft flush chain ip netbridge inner")
	if s := source(t, r.far, r.NS, "10.78.0.1:8473", "192.0.2.1"); s != "192.0.2.1" {
		t.Errorf("packet of a peer: %s", s)
	}
	if s := source(t, r.far, r.NS, "10.78.0.1:8473", "192.0.2.66"); s != "nobody" {
		t.Errorf("packet of another machine: %s", s)
	}
	r.ensure(t)
	if s := source(t, r.far, r.pod, "10.244.1.2:0", "192.0.2.66"); s != "nobody" {
		t.Errorf("a packet with a source address outside the fabric was accepted: %s", s)
	}
}

// The MSS of a connection must fit the MTU of the overlay.
func TestMSS(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	r.Run("ip link set nb0 mtu 1350")
	var l net.Listener
	r.far.Must(func() (err error) {
		l, err = net.Listen("tcp4", "10.77.1.2:0")
		return err
	})
	defer l.Close()
	c, err := r.pod.Dial(t.Context(), "tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	s, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	raw, err := s.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var mss int
	_ = raw.Control(func(fd uintptr) { mss, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	// 1350 minus 40 bytes of headers. TCP timestamps take 12 more.
	if err != nil || mss > 1310 {
		t.Errorf("the far side sends segments of %d: %v", mss, err)
	}
}
