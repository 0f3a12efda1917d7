package fabric

import (
	"bytes"
	"encoding/base64"
	"net/netip"
	"strings"
	"testing"
)

func settings() Settings {
	s := Settings{
		ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDR:  netip.MustParsePrefix("10.96.0.0/12"),
	}
	s.Complete()
	return s
}

func record(host, ep string, cidrs ...string) Node {
	n := Node{Version: 1, Host: netip.MustParseAddr(host), Endpoint: netip.MustParseAddr(ep), MTU: 1450}
	for _, c := range cidrs {
		n.CIDRs = append(n.CIDRs, netip.MustParsePrefix(c))
	}
	return n
}

func TestDefaultsAreValid(t *testing.T) {
	if err := settings().Validate(); err != nil {
		t.Fatal(err)
	}
}

// Clients with kube-proxy can use the Service of the cluster's DNS (docs/network/dns.md).
func TestTheNameServerMayBeAService(t *testing.T) {
	s := settings()
	s.DNS.Servers = []netip.Addr{netip.MustParseAddr("10.96.0.10")}
	if err := s.Validate(); err != nil {
		t.Error(err)
	}
}

func TestBadSettingsAreNamed(t *testing.T) {
	burst := func(p string) func(*Settings) { return func(s *Settings) { s.BurstCIDR = netip.MustParsePrefix(p) } }
	for want, change := range map[string]func(*Settings){
		"burstCIDR 10.96.0.0/16 and serviceCIDR 10.96.0.0/12 overlap": burst("10.96.0.0/16"),
		"burstCIDR: 10.77.1.0/16 has host bits set":                   burst("10.77.1.0/16"),
		"blockBits: 16 is not between 17 and 29":                      func(s *Settings) { s.BlockBits = 16 },
		"vni: 16777216":                                               func(s *Settings) { s.VNI = 1 << 24 },
		"port: 70000":                                                 func(s *Settings) { s.Port = 70000 },
		`backend: "ipip"`:                                             func(s *Settings) { s.Backend = "ipip" },
		"clusterCIDRs[0]: fd00::/64 is not an IPv4 range": func(s *Settings) {
			s.ClusterCIDRs[0] = netip.MustParsePrefix("fd00::/64")
		},
	} {
		s := settings()
		change(&s)
		if err := s.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestBlocksAndHosts(t *testing.T) {
	s := settings()
	if s.Blocks() != 512 || s.Block(511).String() != "10.77.255.128/25" || s.Block(3).String() != "10.77.1.128/25" {
		t.Error(s.Blocks(), s.Block(511), s.Block(3))
	}
	if s.Hosts() != 4094 || s.Host(0).String() != "10.78.0.1" || s.Host(4093).String() != "10.78.15.254" {
		t.Error(s.Hosts(), s.Host(0), s.Host(4093))
	}
	if g := Gateway(s.Block(3)); g.String() != "10.77.1.129" {
		t.Error(g)
	}
}

func TestWhatARecordMayAnnounce(t *testing.T) {
	s := settings()
	const host, endpoint = "10.78.0.1", "192.0.2.1"
	for _, c := range []struct {
		id   ID
		n    Node
		want string
	}{
		{"nomad/a", record(host, endpoint, "10.77.1.0/25"), ""},
		{"k8s/a", record(host, endpoint, "10.244.3.0/24"), ""},
		{"k8s/a", record(host, endpoint, "10.244.0.0/16"), ""},
		{"nomad/a", record(host, endpoint, "10.244.3.0/24"), "not a block of burstCIDR"},
		{"nomad/a", record(host, endpoint, "10.77.1.0/24"), "not a block of burstCIDR"},
		{"nomad/a", record(host, endpoint, "0.0.0.0/0"), "not a block of burstCIDR"},
		{"k8s/a", record(host, endpoint, "10.77.1.0/25"), "in none of clusterCIDRs"},
		{"k8s/a", record(host, endpoint, "10.0.0.0/8"), "in none of clusterCIDRs"},
		{"nomad/a", record("10.79.0.1", "192.0.2.1", "10.77.1.0/25"), "outside hostCIDR"},
		{"nomad/a", record("10.78.0.1", "10.77.0.9", "10.77.1.0/25"), "within the overlay range"},
		{"nomad/a", record("10.78.0.1", "127.0.0.1", "10.77.1.0/25"), "not an IPv4 unicast"},
		{"vm/a", record(host, endpoint, "10.77.1.0/25"), "is neither nomad/ID"},
		{"nomad/a/b", record(host, endpoint, "10.77.1.0/25"), "is neither nomad/ID"},
	} {
		err := s.ValidateNode(c.id, c.n)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %v: want %q, got %v", c.id, c.n, c.want, err)
		}
	}
	small := record("10.78.0.1", "192.0.2.1", "10.77.1.0/25")
	small.MTU = 576
	if err := s.ValidateNode("nomad/a", small); err == nil || !strings.Contains(err.Error(), "MTU") {
		t.Error(err)
	}
}

// A record that claims the range of a known node never gets its traffic, whatever the order of the
// IDs.
func TestTheFollowedKeepTheirAddresses(t *testing.T) {
	s := settings()
	owner, thief := record("10.78.0.2", "192.0.2.2", "10.77.1.0/25"), record("10.78.0.1", "192.0.2.1", "10.77.1.0/25")
	accepted, rejected := s.Accept(map[ID]Node{"nomad/a": thief, "nomad/b": owner}, map[ID]Node{"nomad/b": owner})
	if _, ok := accepted["nomad/b"]; !ok || len(accepted) != 1 {
		t.Error(accepted, rejected)
	}
	if err := rejected["nomad/a"]; err == nil || !strings.Contains(err.Error(), "overlaps 10.77.1.0/25 of nomad/b") {
		t.Error(err)
	}
	// A known node changes its record and claims the range of another one: that change is rejected,
	// too.
	before := record("10.78.0.1", "192.0.2.1", "10.77.9.0/25")
	known := map[ID]Node{"nomad/a": before, "nomad/b": owner}
	accepted, _ = s.Accept(map[ID]Node{"nomad/a": thief, "nomad/b": owner}, known)
	if _, ok := accepted["nomad/b"]; !ok || len(accepted) != 1 {
		t.Error(accepted)
	}
	// A machine that was set up again has the endpoint of its old record.
	renewed := record("10.78.0.3", "192.0.2.2", "10.77.2.0/25")
	accepted, rejected = s.Accept(map[ID]Node{"nomad/a": owner, "nomad/c": renewed}, map[ID]Node{"nomad/a": owner})
	if len(accepted) != 2 {
		t.Error(rejected)
	}
}

// keyOf returns a public key in base64 whose 32 bytes are all b.
func keyOf(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, 32)) }

func TestWireGuardNeedsKeys(t *testing.T) {
	s := settings()
	s.Backend = BackendWireGuard
	if err := s.Validate(); err != nil {
		t.Fatal(err)
	}
	n := record("10.78.0.1", "192.0.2.1", "10.77.1.0/25")
	for key, want := range map[string]string{
		"": "has no WireGuard key", keyOf(0): "is not a WireGuard key", keyOf(1)[:40]: "is not a WireGuard key",
		"not base64": "is not a WireGuard key", keyOf(1): "",
	} {
		n.WG = key
		err := s.ValidateNode("nomad/a", n)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: want %q, got %v", key, want, err)
		}
	}
	if err := settings().ValidateNode("nomad/a", record("10.78.0.1", "192.0.2.1", "10.77.1.0/25")); err != nil {
		t.Error("VXLAN needs no key:", err)
	}
}

// A changed key under a known ID is rejected, and the known record is kept. A node that has the
// same key as another one is rejected.
func TestKeysArePinned(t *testing.T) {
	s := settings()
	s.Backend = BackendWireGuard
	a, b := record("10.78.0.1", "192.0.2.1", "10.77.1.0/25"), record("10.78.0.2", "192.0.2.2", "10.77.2.0/25")
	a.WG, b.WG = keyOf(1), keyOf(2)
	forged, emptied, moved := a, a, a
	forged.WG, forged.Endpoint = keyOf(9), b.Endpoint
	emptied.WG = ""
	moved.Endpoint = netip.MustParseAddr("192.0.2.77")
	for name, n := range map[string]Node{"forged": forged, "without a key": emptied} {
		accepted, rejected := s.Accept(map[ID]Node{"nomad/a": n, "nomad/b": b}, map[ID]Node{"nomad/a": a})
		if !accepted["nomad/a"].Equal(a) || len(accepted) != 2 {
			t.Errorf("%s: %v", name, accepted)
		}
		err := rejected["nomad/a"]
		if err == nil || !strings.Contains(err.Error(), "has changed") ||
			!strings.Contains(err.Error(), "delete nodes/nomad/a") {
			t.Errorf("%s: %v", name, err)
		}
	}
	accepted, rejected := s.Accept(map[ID]Node{"nomad/a": moved}, map[ID]Node{"nomad/a": a})
	if !accepted["nomad/a"].Equal(moved) || len(rejected) > 0 {
		t.Error("a change of other fields must be accepted:", accepted, rejected)
	}
	if accepted, _ := s.Accept(map[ID]Node{"nomad/a": forged}, nil); !accepted["nomad/a"].Equal(forged) {
		t.Error("the first key of an unknown node must be accepted:", accepted)
	}
	twin := record("10.78.0.3", "192.0.2.3", "10.77.3.0/25")
	twin.WG = b.WG
	accepted, rejected = s.Accept(map[ID]Node{"nomad/a": twin, "nomad/b": b}, map[ID]Node{"nomad/b": b})
	if len(accepted) != 1 || !strings.Contains(rejected["nomad/a"].Error(), "key belongs to nomad/b") {
		t.Error(accepted, rejected)
	}
}

func TestMAC(t *testing.T) {
	a, b := ID("nomad/a").MAC(), ID("nomad/b").MAC()
	if a.String() == b.String() || len(a) != 6 || a[0]&3 != 2 {
		t.Errorf("%s and %s must be different, locally administered and unicast", a, b)
	}
}
