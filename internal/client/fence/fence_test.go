package fence

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/clientlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

// All listeners are the test's own, and no namespace has a way out.
var ways = map[string]clientlab.Way{
	"dns": {To: clientlab.NameServer + ":53"}, "world": {To: clientlab.Neighbour + ":80"}, "pod": {To: "10.1.0.3:80"},
	"service": {To: "10.96.0.3:80"},

	"gateway": {To: clientlab.Gateway + ":80"}, "gateway-53": {To: clientlab.Gateway + ":53"},
	"uplink": {To: clientlab.Uplink + ":80"}, "overlay": {To: clientlab.Overlay + ":80"},
	"beside-dns": {To: clientlab.NameServer + ":80"}, "link-local": {To: "169.254.7.7:80"},
	"published": {To: clientlab.Uplink + ":8080"}, "service-on-client": {To: "10.96.0.1:80"},
	"service-on-link": {To: "10.96.0.2:80"},

	"loopback": {To: "127.0.0.1:80"}, "broadcast": {To: "255.255.255.255:53"}, "subnet": {To: "10.1.0.255:53"},
	"multicast": {To: "224.0.0.1:53"}, "ipv6": {To: "[fe80::1%eth0]:80"}, "ipv6-multicast": {To: "[ff02::1%eth0]:80"},
}

const (
	open       = "dns world pod service"
	byPolicy   = " gateway gateway-53 uplink overlay beside-dns link-local published service-on-client service-on-link"
	everything = open + byPolicy + " loopback broadcast subnet multicast ipv6 ipv6-multicast"
)

func fencePod(t *testing.T, client, pod *netlab.NS) error {
	network, err := netdial.Open(pod.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	spec := fencespec.Spec{NameServers: []netip.Addr{netip.MustParseAddr(clientlab.NameServer)}}
	return client.Do(func() error { return Raise(network, spec) })
}

func TestFence(t *testing.T) {
	l := clientlab.New(t)
	pod, other := l.Pod(2), l.Pod(3)
	ways := withZone(pod)
	l.World.Run("ip address add 169.254.7.7 dev eth0")
	l.Client.Run("ip address add fe80::1/64 dev nbr0 nodad")
	// A guest can set all this for itself.
	pod.Run("ip address add fe80::2/64 dev eth0 nodad")
	pod.Run("sysctl net.ipv4.conf.eth0.route_localnet=1")
	pod.Run("ip address del 127.0.0.1/8 dev lo")
	l.Listen(l.Client, 53, 80)
	l.Listen(l.World, 80)
	l.Listen(other, 80)
	l.Forward(clientlab.Uplink+":8080", "10.1.0.3:80", "10.96.0.1:80", clientlab.Uplink+":80",
		"10.96.0.2:80", "169.254.7.7:80", "10.96.0.3:80", "10.1.0.3:80")
	l.Expect(pod, ways, everything)

	for _, bridgeFilter := range []string{"0", "1"} {
		l.Client.Run("sysctl net.bridge.bridge-nf-call-iptables=" + bridgeFilter)
		if err := fencePod(t, l.Client, pod); err != nil {
			t.Fatal(err)
		}
		l.Expect(pod, ways, open)
	}
	l.Expect(other, map[string]clientlab.Way{"gateway": ways["gateway"], "link-local": ways["link-local"]}, "gateway link-local")
	l.Client.Run("ip address add 198.51.100.1 dev uplink")
	l.Expect(pod, map[string]clientlab.Way{"later": {To: "198.51.100.1:80"}}, "")
	l.Serve(pod, 80)
	l.Connect(l.Client, "10.1.0.2:80")

	k := keeper{}
	for _, damage := range []string{"delete table bridge", "flush table ip", "delete table ip", "delete table inet"} {
		l.Client.Must(k.repair)
		l.Client.Run("nft " + damage + " " + tableName)
		l.Client.Must(k.repair)
		l.Expect(pod, ways, open)
	}
	before := k.written
	if l.Client.Must(k.repair); k.written != before {
		t.Error("whole tables were written again")
	}

	allow := func(rule string) string { return `{policyTypes: [Egress], egress: [` + rule + `]}` }
	for _, c := range []struct{ policy, want string }{
		{"", open},
		{`{policyTypes: [Ingress], ingress: [{}]}`, open},
		{allow(`{to: [{ipBlock: {cidr: ` + clientlab.Uplink + `/32}}]}`), "uplink service-on-client"},
		{allow(`{to: [{ipBlock: {cidr: 169.254.7.7/32}}]}`), "link-local service-on-link"},
		{allow(`{}`), open + byPolicy},
		{"", open},
	} {
		t.Log("policy:", c.policy)
		l.Enforce(c.policy, policytable.Confined)
		l.Expect(pod, ways, c.want)
	}
}

// withZone returns the ways with the index of a pod's device. Go would look a name up in another namespace.
func withZone(pod *netlab.NS) map[string]clientlab.Way {
	index, _, _ := strings.Cut(pod.Run("ip -o link show eth0"), ":")
	out := map[string]clientlab.Way{}
	for name, way := range ways {
		out[name] = clientlab.Way{To: strings.Replace(way.To, "%eth0", "%"+index, 1)}
	}
	return out
}

func TestNetworkWithoutABridgeIsRefused(t *testing.T) {
	l, pod := clientlab.New(t), netlab.New(t, "pod")
	netlab.Join(l.Client, "routed", pod, "eth0")
	if err := fencePod(t, l.Client, pod); err == nil || !strings.Contains(err.Error(), "no bridge") {
		t.Errorf("got the error %v", err)
	}
	if l.Client.Must(new(keeper).repair); l.Client.Run("nft list tables") != "" {
		t.Error("a client without a fenced pod has got rules")
	}
}

func TestEachNFTListsTheFence(t *testing.T) {
	l := clientlab.New(t)
	if err := fencePod(t, l.Client, l.Pod(2)); err != nil {
		t.Fatal(err)
	}
	l.Enforce(`{policyTypes: [Ingress, Egress], ingress: [{from: [{ipBlock: {cidr: 10.2.0.0/20}}]}]}`, policytable.Confined)
	nftlab.CheckListings(t, l.Client)
}

// A bridge hands the frames for a reserved group address to the client through the pod's port, past its hook prerouting.
func TestFramesForTheBridgeItself(t *testing.T) {
	l := clientlab.New(t)
	pod := l.Pod(2)
	l.Listen(l.Client, 80)
	l.Client.Run("sysctl net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.veth2.rp_filter=0") // the default of the kernel
	l.Client.Run("ip address add fe80::1/64 dev veth2 nodad")
	pod.Run("ip address add fe80::2/64 dev eth0 nodad")
	ways := map[string]clientlab.Way{"gateway": ways["gateway"], "uplink": ways["uplink"], "ipv6": withZone(pod)["ipv6"]}
	sendTo := func(last string) {
		for _, address := range []string{clientlab.Gateway, "fe80::1"} {
			pod.Run("ip neighbour replace " + address + " lladdr 01:80:c2:00:00:" + last + " dev eth0")
		}
	}
	sendTo("0e")
	l.Expect(pod, ways, "gateway uplink ipv6")
	if err := fencePod(t, l.Client, pod); err != nil {
		t.Fatal(err)
	}
	for _, last := range []string{"00", "03", "0e", "0f"} {
		sendTo(last)
		l.Expect(pod, ways, "")
	}
}
