package doctor

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ippools"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

var (
	pfx  = netip.MustParsePrefix
	addr = netip.MustParseAddr
)

func prefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, p := range list {
		out = append(out, pfx(p))
	}
	return out
}

func settings() fabric.Settings {
	s := fabric.Settings{ClusterCIDRs: prefixes("10.244.0.0/16"), ServiceCIDR: pfx("10.96.0.0/16")}
	s.Complete()
	return s
}

// expect fails the test unless one check has the result and the name in want, such as "fail VXLAN", and the
// others are ok. If want is empty, all must be ok. A check that is not ok must have all texts.
func expect(t *testing.T, name string, got []report.Check, want string) {
	t.Helper()
	var bad []string
	for _, c := range got {
		if c.Result == report.OK {
			continue
		}
		bad = append(bad, string(c.Result)+" "+c.What)
		if c.Found == "" || c.Breaks == "" || c.Remedy == "" {
			t.Errorf("%s: a text is missing: %+v", name, c)
		}
	}
	if strings.Join(bad, ", ") != want {
		t.Errorf("%s: %q, want %q", name, bad, want)
	}
	if len(got) == 0 {
		t.Errorf("%s: there are no checks", name)
	}
}

func TestMachine(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(*machine)
		configured bool
		want       string
	}{
		"healthy":     {func(*machine) {}, true, ""},
		"no root":     {func(m *machine) { m.nftablesErr = syscall.EPERM }, true, "fail rights"},
		"no nftables": {func(m *machine) { m.nftablesErr = syscall.EINVAL }, true, "fail rights"},
		"Docker":      {func(m *machine) { m.iptablesDrops = true }, true, ""},
		"Docker without iptables": {func(m *machine) { m.iptablesDrops, m.iptables = true, false }, true,
			"fail forwarded packets"},
		"firewalld": {func(m *machine) {
			m.firewalld = []report.Check{{What: "firewalld", Result: report.Warn, Found: "a", Breaks: "b", Remedy: "c"}}
		}, true, "warn firewalld"},
		"own firewall": {func(m *machine) { m.dropChains = []string{"filter forward"} }, true,
			"warn forwarded packets"},
		"no VXLAN":                {func(m *machine) { m.vxlanErr = syscall.EOPNOTSUPP }, true, "fail VXLAN"},
		"another backend":         {func(m *machine) { m.vxlanTested, m.vxlanErr = false, syscall.EOPNOTSUPP }, true, ""},
		"forwarding off":          {func(m *machine) { m.forwarding = []string{"0", "0"} }, true, "fail ip_forward"},
		"device does not forward": {func(m *machine) { m.forwarding = []string{"1", "0"} }, true, "fail ip_forward"},
		"not on yet":              {func(m *machine) { m.forwarding = []string{"0"} }, false, "warn ip_forward"},
		"strict, one way":         {func(m *machine) { m.strictDevice = "eth0" }, true, ""},
		"strict, another way": {func(m *machine) {
			m.strictDevice, m.otherRoute = "eth0", []netip.Addr{addr("192.0.2.7")}
		}, true, "fail rp_filter"},
		"kube-proxy":               {func(m *machine) { m.kubeProxy = true }, true, "warn br_netfilter"},
		"kube-proxy, br_netfilter": {func(m *machine) { m.kubeProxy, m.bridgeNF = true, "1" }, true, ""},
	} {
		m := machine{iptables: true, vxlanTested: true,
			forwarding: []string{"1", "1"}}
		c.change(&m)
		expect(t, name, checkMachine(m, c.configured, fabric.KindNomad), c.want)
	}
}

func TestNameServers(t *testing.T) {
	s := settings()
	s.DNS.Servers = []netip.Addr{addr("10.244.1.5"), addr("10.96.0.10")}
	expect(t, "a Service, with kube-proxy", checkDNSServers(s, true), "")
	expect(t, "a Service, without kube-proxy", checkDNSServers(s, false), "fail dns.servers")
	s.DNS.Servers = s.DNS.Servers[:1]
	expect(t, "a pod", checkDNSServers(s, false), "")
}

// machineWith returns a host with eth0 and the other links.
func machineWith(links ...link) host {
	eth0 := link{name: "eth0", kind: "veth", mtu: 1500, addrs: prefixes("192.0.2.1/24")}
	return host{links: append([]link{eth0}, links...), sockets: map[int]bool{}}
}

// routed returns a host with one route.
func routed(dst, device string) host { return host{routes: []route{{pfx(dst), device}}} }

func TestRanges(t *testing.T) {
	for name, c := range map[string]struct {
		h    host
		kind string
		want string
	}{
		"healthy": {machineWith(link{name: "docker0", addrs: prefixes("172.17.0.1/16")}), fabric.KindNomad, ""},
		"own devices": {machineWith(link{name: "nb0", addrs: prefixes("10.78.0.9/32")},
			link{name: "nbr0", addrs: prefixes("10.77.0.1/25")}), fabric.KindNomad, ""},
		"docker0 in it": {machineWith(link{name: "docker0", addrs: prefixes("10.77.5.1/24")}), fabric.KindNomad,
			"fail burstCIDR 10.77.0.0/16"},
		"a VPN's route in it":   {routed("10.78.4.0/24", "tun0"), fabric.KindNomad, "fail hostCIDR 10.78.0.0/20"},
		"the same range":        {routed("10.77.0.0/16", "tun0"), fabric.KindNomad, "fail burstCIDR 10.77.0.0/16"},
		"Services":              {routed("10.96.3.0/24", "tun0"), fabric.KindNomad, "fail serviceCIDR 10.96.0.0/16"},
		"IPVS":                  {machineWith(link{name: "kube-ipvs0", addrs: prefixes("10.96.0.1/32")}), fabric.KindK8s, ""},
		"a wider route":         {routed("10.76.0.0/15", "tun0"), fabric.KindNomad, "warn burstCIDR 10.77.0.0/16"},
		"flannel's own":         {routed("10.244.2.0/24", "flannel.1"), fabric.KindK8s, ""},
		"the cluster, on Nomad": {routed("10.244.2.0/24", "tun0"), fabric.KindNomad, "fail clusterCIDRs 10.244.0.0/16"},
	} {
		n := node{kind: c.kind, endpoint: addr("192.0.2.1")}
		expect(t, name, checkRanges(settings(), n, []string{"nb0", "nbr0"}, c.h), c.want)
	}
	n := node{kind: fabric.KindNomad, endpoint: addr("10.244.3.3")}
	expect(t, "endpoint inside", checkRanges(settings(), n, nil, host{}), "fail endpoint outside the overlay")
}

func TestEndpoint(t *testing.T) {
	h := machineWith(link{name: "tun0", mtu: 1320, addrs: prefixes("198.51.100.1/24")})
	expect(t, "healthy", checkEndpoint(addr("192.0.2.1"), nil, h, overhead(nil)), "")
	expect(t, "no default route", checkEndpoint(netip.Addr{}, errors.New("no default route"), h, overhead(nil)),
		"fail endpoint")
	expect(t, "of another machine", checkEndpoint(addr("192.0.2.2"), nil, h, overhead(nil)), "fail endpoint")
	expect(t, "low MTU", checkEndpoint(addr("198.51.100.1"), nil, h, overhead(nil)), "fail underlay MTU")
}

func TestDevices(t *testing.T) {
	n := node{kind: fabric.KindNomad, id: "nomad/a"}
	nbr0 := link{name: "nbr0", kind: "bridge", addrs: prefixes("10.77.1.1/25", "169.254.20.53/32")}
	nb0 := link{name: "nb0", kind: "vxlan", mac: n.id.MAC().String(), vni: 20034, port: 8473}
	for name, c := range map[string]struct {
		h    host
		port int
		want string
	}{
		"fresh":   {machineWith(), 8473, ""},
		"set up":  {host{links: []link{nb0, nbr0}, sockets: map[int]bool{8473: true}}, 8473, ""},
		"a dummy": {machineWith(link{name: "nb0", kind: "dummy"}), 8473, "fail device nb0"},
		"another's VXLAN": {machineWith(link{name: "nb0", kind: "vxlan", mac: "02:00:00:00:00:01", port: 8472}), 8473,
			"fail device nb0"},
		"another's bridge": {machineWith(link{name: "nbr0", kind: "bridge", addrs: prefixes("172.30.0.1/16")}), 8473,
			"fail bridge nbr0"},
		"no bridge": {machineWith(link{name: "nbr0", kind: "dummy"}), 8473, "fail bridge nbr0"},
		"flannel's port": {machineWith(link{name: "flannel.1", kind: "vxlan", vni: 1, port: 8472}), 8472,
			"fail UDP port 8472"},
		"flannel beside": {machineWith(nb0, link{name: "flannel.1", kind: "vxlan", vni: 1, port: 8472}), 8473, ""},
		"a socket":       {host{sockets: map[int]bool{8473: true}}, 8473, "fail UDP port 8473"},
		"Calico's port":  {machineWith(link{name: "cali123", kind: "veth"}), 4789, "fail UDP port 4789"},
	} {
		s := settings()
		s.Port = c.port
		cfg := &agent.Config{Node: agent.Node{Kind: fabric.KindNomad}, DNS: agent.DNS{Address: addr("169.254.20.53")}}
		cfg.Complete()
		expect(t, name, checkDevices(s, n, cfg, c.h), c.want)
	}
}

func forbiddenBy(text string) error { return api.StatusError{Code: 403, Body: text} }

func TestConsul(t *testing.T) {
	s := settings()
	for name, c := range map[string]struct {
		change func(*consul)
		want   string
	}{
		"healthy":     {func(*consul) {}, ""},
		"unreachable": {func(c *consul) { c.leaderErr = errors.New("connection refused") }, "fail leader"},
		"no leader":   {func(c *consul) { c.leader = "" }, "fail leader"},
		"wrong token": {func(c *consul) { c.settings, c.settingsErr = nil, forbiddenBy("ACL not found") }, "fail token"},
		"no settings": {func(c *consul) { c.settings, c.settingsErr = nil, registry.ErrNoSettings }, "fail settings"},
		"may not read": {func(c *consul) {
			c.settings, c.settingsErr = nil, forbiddenBy("Permission denied: token lacks permission 'key:read'")
		}, "fail token reads"},
		"lists cut": {func(c *consul) { c.list.Incomplete = errors.New("the token may not read all of x") },
			"fail token reads"},
		"claims cut": {func(c *consul) { c.ownersErr = errors.New("list x: the token may not read all of it") },
			"fail token reads"},
		"may not write": {func(c *consul) { c.deniedWrites = []string{"x"} }, "fail token writes"},
		"two clients": {func(c *consul) { c.clients = []string{"_nomad-client-a", "_nomad-client-b"} },
			"warn Nomad clients"},
		"one client": {func(c *consul) { c.clients = []string{"_nomad-client-a"} }, ""},
	} {
		x := consul{fabric: "f", leader: "127.0.0.1:8300", settings: &s}
		c.change(&x)
		expect(t, name, checkConsul(x, node{kind: fabric.KindNomad, id: "nomad/a"}), c.want)
	}
}

func record(n byte, cidr string) fabric.Node {
	return fabric.Node{
		Version: 1, CIDRs: prefixes(cidr), MTU: 1450,
		Host: netip.AddrFrom4([4]byte{10, 78, 0, n}), Endpoint: netip.AddrFrom4([4]byte{192, 0, 2, n}),
	}
}

func TestRecords(t *testing.T) {
	s := settings()
	own := record(1, "10.77.1.0/25")
	for name, c := range map[string]struct {
		change func(*consul, *node)
		want   string
	}{
		"healthy": {func(*consul, *node) {}, ""},
		"never ran": {func(c *consul, n *node) {
			delete(c.list.Nodes, n.id)
			c.list.Incomplete, n.last = registry.ErrNoRecord, nil
		}, ""},
		"record lost": {func(c *consul, n *node) { delete(c.list.Nodes, n.id); c.list.Incomplete = registry.ErrNoRecord },
			"fail list of nodes"},
		"store emptied": {func(c *consul, _ *node) { c.list.Incomplete = errors.New("nodes/.keep is missing") },
			"fail list of nodes"},
		"block stolen": {func(c *consul, _ *node) { c.blocks[own.CIDRs[0]] = "nomad/thief" }, "fail own claims"},
		"host stolen":  {func(c *consul, _ *node) { c.hosts[own.Host] = "nomad/thief" }, "fail own claims"},
		"another's range": {func(c *consul, n *node) {
			n.last.Peers["nomad/b"] = record(2, "10.77.1.0/25")
			c.list.Nodes["nomad/b"] = n.last.Peers["nomad/b"]
		}, "fail own record"},
		"a peer's record": {func(c *consul, _ *node) { c.list.Nodes["nomad/c"] = record(3, "10.244.0.0/25") },
			"warn record of nomad/c"},
	} {
		n := node{kind: fabric.KindNomad, id: "nomad/a", last: &peers.State{Own: own, Peers: map[fabric.ID]fabric.Node{}}}
		x := consul{
			fabric: "f", settings: &s,
			blocks: map[netip.Prefix]fabric.ID{own.CIDRs[0]: n.id}, hosts: map[netip.Addr]fabric.ID{own.Host: n.id},
			list: registry.List{Nodes: map[fabric.ID]fabric.Node{n.id: own, "nomad/b": record(2, "10.77.2.0/25")}},
		}
		c.change(&x, &n)
		expect(t, name, checkRecords(x, n), c.want)
	}
}

func TestClusterNetwork(t *testing.T) {
	s := settings()
	own := prefixes("10.244.1.0/24")
	pools := func(cidrs ...string) ippools.Pools { return ippools.Pools{API: "api", CIDRs: prefixes(cidrs...)} }
	flannel := func(network, subnet string) cluster {
		return cluster{
			types:   []string{"flannel", "portmap"},
			flannel: map[string]string{"FLANNEL_NETWORK": network, "FLANNEL_SUBNET": subnet},
		}
	}
	for name, c := range map[string]struct {
		c    cluster
		h    host
		want string
		in   string
	}{
		"bridge":  {cluster{types: []string{"bridge", "portmap"}}, host{}, "", ""},
		"flannel": {flannel("10.244.0.0/16", "10.244.1.1/24"), host{}, "", ""},
		"flannel, elsewhere": {flannel("10.245.0.0/16", "10.244.1.1/24"), host{},
			"fail flannel's network 10.245.0.0/16", "clusterCIDRs: [10.245.0.0/16]"},
		"flannel's subnet": {flannel("10.244.0.0/16", "10.244.9.1/24"), host{}, "fail flannel's subnet", "10.244.9.0/24"},
		"Calico, not seen": {cluster{types: []string{"calico"}, poolsErr: os.ErrPermission}, host{},
			"unknown Calico's IPPools", `"cidr":"10.77.0.0/16","disabled":true`},
		"Calico in etcd": {cluster{types: []string{"calico"}}, host{}, "unknown Calico's IPPools", "calicoctl"},
		"Calico, no pool": {cluster{pools: pools("10.244.0.0/16", "10.77.0.0/16")}, machineWith(link{name: "cali1"}),
			"warn Calico's IPPools", `"cidr":"10.78.0.0/20"`},
		"Calico, pools": {cluster{types: []string{"calico"}, pools: pools("10.78.0.0/20", "10.77.0.0/16")}, host{},
			"", ""},
		"Calico, eBPF": {cluster{pools: pools("10.78.0.0/20", "10.77.0.0/16")},
			machineWith(link{name: "cali1"}, link{name: "bpfin.cali"}), "warn Calico's data plane", "linuxDataplane"},
		"Cilium": {cluster{}, machineWith(link{name: "cilium_host"},
			link{name: "cninb0", addrs: prefixes("10.78.0.1/32")}), "", "Cilium"},
		"Cilium, nb0": {cluster{}, machineWith(link{name: "cilium_host"},
			link{name: "nb0", addrs: prefixes("10.78.0.1/32")}), "warn device nb0", "nodeDevice: cninb0"},
		"unknown": {cluster{types: []string{"aws-cni"}, file: "x"}, host{}, "unknown plugin", "aws-cni"},
		"none":    {cluster{err: os.ErrNotExist}, host{}, "unknown plugin", "not exist"},
	} {
		got := checkCluster(c.c, &s, own, c.h)
		expect(t, name, got, c.want)
		text := ""
		for _, x := range got {
			text += x.Found + x.Remedy
		}
		if !strings.Contains(text, c.in) {
			t.Errorf("%s: no %q in %s", name, c.in, text)
		}
	}
}

func TestPodAddresses(t *testing.T) {
	own := prefixes("10.244.1.0/24")
	with := func(routes []route, links ...link) host {
		h := machineWith(links...)
		h.routes = routes
		return h
	}
	pods := []link{{name: "cali1", kind: "veth"}, {name: "cali2", kind: "veth"}}
	expect(t, "in the Node's range", checkPodAddresses(own, with([]route{{pfx("10.244.1.7/32"), "cali1"}}, pods...)), "")
	h := with([]route{{pfx("10.244.1.7/32"), "cali1"}, {pfx("10.244.99.64/32"), "cali2"}}, pods...)
	expect(t, "in Calico's own block", checkPodAddresses(own, h), "fail pods' addresses")
	h = with(nil, link{name: "cilium_host", kind: "veth", addrs: prefixes("10.0.1.68/32")})
	expect(t, "in Cilium's own pool", checkPodAddresses(own, h), "fail pods' addresses")
	// Other routes are not routes to pods.
	other := with([]route{{pfx("203.0.113.9/32"), "tun0"}, {pfx("10.9.0.0/16"), "eth0"}},
		link{name: "tun0", kind: "tuntap"})
	if got := checkPodAddresses(own, other); got != nil {
		t.Error(got)
	}
}

func TestNodeObject(t *testing.T) {
	cfg := &agent.Config{Node: agent.Node{Kind: fabric.KindK8s, Name: "n"}}
	known := node{last: &peers.State{}}
	ranges := prefixes("10.244.1.0/24")
	expect(t, "healthy", checkNodeObject(nodeObject{read: true, uid: "u", ranges: ranges}, cfg, node{}), "")
	expect(t, "unreachable, new", checkNodeObject(nodeObject{read: true, err: errors.New("refused")}, cfg, node{}),
		"fail Node n")
	expect(t, "unreachable, known", checkNodeObject(nodeObject{read: true, err: errors.New("refused")}, cfg, known),
		"warn Node n")
	expect(t, "no ranges", checkNodeObject(nodeObject{read: true, uid: "u"}, cfg, known), "fail Node n")
	cfg.Node.PodCIDRs = ranges
	expect(t, "ranges in the configuration", checkNodeObject(nodeObject{read: true, uid: "u"}, cfg, known), "")
}

func TestPluginsAreThoseOfTheFirstFile(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"10-flannel.conflist": `{"name":"cbr0","plugins":[{"type":"flannel"},{"type":"portmap"}]}`,
		"20-bridge.conf":      `{"type":"bridge"}`, "00-readme.txt": "x",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	file, types, err := plugins(dir)
	if err != nil || filepath.Base(file) != "10-flannel.conflist" || !slices.Equal(types, []string{"flannel", "portmap"}) {
		t.Error(file, types, err)
	}
	if _, _, err := plugins(t.TempDir()); err == nil {
		t.Error("no error for an empty directory")
	}
}

func TestNomad(t *testing.T) {
	cfg := &agent.Config{Node: agent.Node{Kind: fabric.KindNomad}}
	cfg.Complete()
	for name, c := range map[string]struct {
		change  func(*nomad)
		running bool
		want    string
	}{
		"healthy":       {func(*nomad) {}, true, ""},
		"unreachable":   {func(n *nomad) { n.err = errors.New("connection refused") }, true, "fail agent"},
		"denied":        {func(n *nomad) { n.err = errors.New("Permission denied") }, true, "fail agent"},
		"a server":      {func(n *nomad) { n.id = "" }, true, "fail agent"},
		"directory":     {func(n *nomad) { n.configDir = "/etc/cni" }, true, "fail cni_config_dir"},
		"plugins":       {func(n *nomad) { n.missing = []string{"netbridge-ipam"} }, true, "fail CNI plugins"},
		"unknown paths": {func(n *nomad) { n.paths = nil }, true, "unknown CNI plugins"},
		"no SIGHUP":     {func(n *nomad) { n.hasNetwork = false }, true, "fail network cni/netbridge"},
		"before it ran": {func(n *nomad) { n.hasNetwork, n.conflist, n.meta = false, false, "" }, false,
			"warn network cni/netbridge"},
		"stopped":   {func(n *nomad) { n.meta = "" }, false, "warn meta.netbridge"},
		"not ready": {func(n *nomad) { n.meta = "" }, true, "fail meta.netbridge"},
	} {
		n := nomad{read: true, id: "a", configDir: cfg.CNI.ConfigDir, paths: []string{"/opt/cni/bin"}, hasNetwork: true,
			conflist: true, meta: "ready"}
		c.change(&n)
		expect(t, name, checkNomad(n, cfg, c.running), c.want)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "bridge"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	got := missingPlugins([]string{"/none", dir}, requiredPlugins(false))
	if !slices.Equal(got, []string{"loopback", "netbridge-ipam"}) {
		t.Error(got)
	}
}

func TestPaths(t *testing.T) {
	p := paths{total: 2, tested: []pathResult{
		{id: "nomad/a", node: record(1, "10.77.1.0/25")},
		{id: "nomad/b", node: record(2, "10.77.2.0/25"), err: os.ErrDeadlineExceeded},
	}}
	got := checkPaths(p, settings())
	expect(t, "one unreachable", got, "fail path to nomad/b")
	if !strings.Contains(got[0].Remedy, "--dport 8473") {
		t.Error(got[0].Remedy)
	}
	p.tested = p.tested[:1]
	expect(t, "all reachable", checkPaths(p, settings()), "")
}

func TestUDPPorts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "udp")
	const text = "  sl  local_address rem_address\n  112: 00000000:2119 00000000:0000 07\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := udpPorts(file); err != nil || !got[8473] || len(got) != 1 {
		t.Error(got, err)
	}
}
