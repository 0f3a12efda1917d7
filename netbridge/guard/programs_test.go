package guard

import (
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

// clientRules lead to every kind of rule.
func clientRules() Rules {
	r := rules()
	r.Bridge, r.Local, r.PodSubnets = "nbr0", prefixes("10.77.0.0/30"), prefixes("172.20.0.0/16", "172.22.0.0/16")
	r.VMs = prefixes("10.77.9.4/30")
	r.NameServer = netip.MustParseAddrPort("169.254.20.53:293")
	return r
}

// restart returns what a new agent changes.
func (r *router) restart(t *testing.T, goal Rules) (c Changes) {
	t.Helper()
	r.Must(func() (err error) {
		if r.guard, err = New(r.file, hclog.NewNullLogger()); err == nil {
			c, err = r.guard.Ensure(t.Context(), goal, true)
		}
		return err
	})
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachNFTListsTheTable(t *testing.T) {
	r, relay := lab(t), rules()
	relay.Relay = true
	for _, goal := range []Rules{rules(), relay, clientRules()} {
		r.restart(t, goal)
		nftlab.CheckListings(t, r.NS)
	}
}

func TestRangesMayOverlap(t *testing.T) {
	r, goal := lab(t), rules()
	goal.Cluster = prefixes("10.244.3.0/24", "10.245.0.0/16", "10.244.0.0/16", "10.244.0.0/16", "10.245.1.0/24")
	goal.PodSubnets = prefixes("0.0.0.0/8", "240.0.0.0/4")
	r.flannel()
	r.restart(t, goal)
	if out, in := r.sources(t); out != "10.244.1.2" || in != "10.77.1.2" {
		t.Errorf("the far pod sees %s, the local pod sees %s", out, in)
	}
}

// The guard would not notice such a change.
func TestSetsAreConstant(t *testing.T) {
	r := lab(t)
	r.restart(t, clientRules())
	for _, set := range []string{localSet, selfSet} {
		r.Run("nft list set ip netbridge " + set)
		if _, err := r.Try("nft", "flush set ip netbridge "+set); err == nil {
			t.Errorf("another program can change the set %s", set)
		}
	}
}

// A large table is written, repaired and removed without any program, beside a set that crashes an old nft.
func TestLargeTableBesideAForeignSet(t *testing.T) {
	r, goal, nft := lab(t), clientRules(), nftlab.Debian13.Command(t)
	t.Setenv("PATH", "")
	r.Run(nft + "add table ip other ; add set ip other banned { type ipv4_addr ; }")
	goal.Local = prefixes("10.77.0.0/18")
	for i := range 20000 {
		goal.Endpoints = append(goal.Endpoints, netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}))
	}
	for _, step := range []struct {
		change string
		want   Changes
	}{
		{"list tables", Changes{Written: true}},
		{"add element ip other banned { 192.0.2.9 }", Changes{}},
		{"add element ip netbridge peers { 192.0.2.9 }", Changes{Peers: 1}},
		{"flush set ip netbridge peers", Changes{Peers: len(goal.Endpoints)}},
		{"flush chain ip netbridge replying", Changes{Written: true, Foreign: true}},
	} {
		r.Run(nft + step.change)
		if got, then := r.restart(t, goal), r.restart(t, goal); got != step.want || then != (Changes{}) {
			t.Errorf("after %s: got %+v and then %+v, want %+v and nothing", step.change, got, then, step.want)
		}
	}
	for range 2 {
		r.Must(func() error { _, err := Remove(t.Context()); return err })
	}
	if got := strings.TrimSpace(r.Run(nft + "list tables")); got != "table ip other" {
		t.Errorf("got the tables %q", got)
	}
}

// The table of a release is replaced, including the set that crashes an old nft. All connections go on.
func TestTakeover(t *testing.T) {
	r, nft := lab(t), nftlab.Debian13.Command(t)
	r.Run("ip link set cni0 down")
	r.Run("ip link set cni0 name nbr0 up")
	r.flannel()
	r.Run("iptables -t mangle -A PREROUTING -p tcp --dport 81 -j MARK --set-mark 0x4000") // as kube-proxy does
	r.Run(nft + "-f testdata/225e771f.nft")
	must(t, os.WriteFile(r.file, []byte(`{"applied":"table ip netbridge {}","from":"add table ip netbridge"}`), 0o600))
	var ends [][2]net.Conn
	for address, source := range map[string]string{"10.77.1.2:80": "10.244.1.2:", "10.77.1.2:81": "10.78.0.1:"} {
		var l net.Listener
		r.far.Must(func() (err error) { l, err = net.Listen("tcp4", address); return err })
		defer l.Close()
		client, err := r.pod.Dial(t.Context(), "tcp4", address)
		must(t, err)
		defer client.Close()
		server, err := l.Accept()
		must(t, err)
		defer server.Close()
		if got := server.RemoteAddr().String(); !strings.HasPrefix(got, source) {
			t.Fatalf("%s sees %s, want %s", address, got, source)
		}
		ends = append(ends, [2]net.Conn{server, client}, [2]net.Conn{client, server})
	}

	// If the kernel refuses a part of the new table, the old one stays.
	before, refused := r.Run(nft+"--handle list table ip netbridge"), clientRules()
	refused.Endpoints = []netip.Addr{netip.IPv6Loopback()}
	err := r.Do(func() error { _, err := r.guard.Ensure(t.Context(), refused, true); return err })
	if after := r.Run(nft + "--handle list table ip netbridge"); err == nil || after != before {
		t.Fatalf("got the error %v, and the table\n%s", err, after)
	}

	if c := r.restart(t, clientRules()); c != (Changes{Written: true}) {
		t.Errorf("%+v", c)
	}
	for _, e := range ends {
		_, err := e[0].Write([]byte{1})
		must(t, err)
		must(t, e[1].SetReadDeadline(time.Now().Add(20*time.Second)))
		_, err = io.ReadFull(e[1], make([]byte, 1))
		must(t, err)
	}
	r.Run(nftlab.Debian12.Command(t) + "list ruleset")
}

// In kube-proxy's image, the program iptables fails. The machine can use either kind of iptables, or both.
func TestForwardWithEachIptables(t *testing.T) {
	netlab.RequireRoot(t, "iptables-nft", "iptables-legacy")
	failing, err := exec.LookPath("false")
	must(t, err)
	dir := t.TempDir()
	must(t, os.Symlink(failing, dir+"/iptables"))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, kinds := range [][]string{nil, {"nft"}, {"legacy"}, {"nft", "legacy"}} {
		r := lab(t)
		for _, kind := range kinds {
			r.Run("iptables-" + kind + " -P FORWARD DROP")
		}
		saved := func() string { return r.Run("iptables-nft-save") + r.Run("iptables-legacy-save") }
		if first, second := r.ensure(t), r.ensure(t); first.Forward != 2*len(kinds) || second.Forward != 0 {
			t.Errorf("%v: got %+v, and then %+v", kinds, first, second)
		}
		if out, in := r.sources(t); out != "10.244.1.2" || in != "10.77.1.2" {
			t.Errorf("%v: the pods see %s and %s", kinds, out, in)
		}
		r.Must(func() error { _, err := Remove(t.Context()); return err })
		if got := saved(); strings.Contains(got, "netbridge") || strings.Count(got, "*filter") != len(kinds) {
			t.Errorf("%v: rules or tables are left:\n%s", kinds, got)
		}
	}
}
