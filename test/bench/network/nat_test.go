package network

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

// BenchmarkNAT compares two tunnels between a Nomad client and a relay. Each passes a router, and one of the routers
// masquerades.
func BenchmarkNAT(b *testing.B) {
	requirePrograms(b, "netbridge", "consul", "nft", "iptables")
	bed := newTestbed(b)
	plain, nat := netlab.NewRouter(bed.ns, 1), netlab.NewRouter(bed.ns, 2)
	bed.ns.Run("ip route add 192.168.1.0/24 via 100.64.1.2")
	nat.Masquerade()
	tunnels := []overlay{bed.relayed(plain), bed.relayed(nat)}
	var rates [2][]float64
	var ratios []float64
	for round := range *rounds + 1 {
		var rate [2]float64
		for _, i := range []int{round % 2, 1 - round%2} {
			rate[i] = throughput(b, tunnels[i])
		}
		if round > 0 { // the first round only warms up
			rates[0], rates[1], ratios = append(rates[0], rate[0]), append(rates[1], rate[1]), append(ratios, rate[1]/rate[0])
		}
	}
	ratio := figures.Median(ratios)
	report.Goal(b, "through NAT: TCP, one connection",
		fmt.Sprintf("%.2f Gbit/s, %.2f (%.2f to %.2f)", figures.Median(rates[1]), ratio, slices.Min(ratios),
			slices.Max(ratios)), fmt.Sprintf("without NAT: %.2f Gbit/s", figures.Median(rates[0])),
		"at least 0.9", ratio >= 0.9)
	var outages []time.Duration
	for range 3 {
		outages = append(outages, outage(b, nat, tunnels[1]))
	}
	longest := slices.Max(outages)
	report.Goal(b, "after the NAT changes its port, the longest outage of 3", longest.Round(100*time.Millisecond).String(),
		"", "at most 30 s", longest <= 30*time.Second)
}

// outage changes the ports of the NAT, and returns the time until a packet from outside arrives. This is the worst
// case: the pod behind the NAT sends nothing.
func outage(b *testing.B, nat *netlab.Router, c overlay) time.Duration {
	var in net.PacketConn
	c.a.Must(func() (err error) { in, err = net.ListenPacket("udp4", c.a.ip.String()+":0"); return err })
	defer in.Close()
	out, err := c.z.Dial(b.Context(), "udp4", in.LocalAddr().String())
	must(b, err)
	defer out.Close()
	nat.ChangePorts()
	began := time.Now()
	await(b, "packet through the NAT", time.Minute, func() bool {
		_, _ = out.Write([]byte("hello"))
		_ = in.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		_, _, err := in.ReadFrom(make([]byte, 8))
		return err == nil
	})
	return time.Since(began)
}

// relayed creates an overlay from a Nomad client behind the router to a Kubernetes node that is the relay.
func (bed *testbed) relayed(r *netlab.Router) overlay {
	block := netip.MustParsePrefix("10.244.1.0/24")
	client, relay := &host{NS: netlab.New(bed.b, r.Name+"client"), bed: bed, dir: bed.b.TempDir()}, bed.host()
	r.Connect(client.NS, 11)
	relay.node = map[string]any{"kind": "k8s", "id": "relay", "podCIDRs": []netip.Prefix{block}}
	reg, s := bed.fabric(r.Name, fabric.BackendWireGuard)
	s.ClusterCIDRs = []netip.Prefix{block}
	s.Relay = fabric.Relay{ID: "k8s/relay", Endpoint: netip.AddrPortFrom(relay.ep, uint16(s.Port))}
	must(bed.b, reg.SetSettings(bed.b.Context(), s))
	relay.bridge("nbr0", block, underlayMTU-60)
	return bed.connect(r.Name, r.Name, s.Backend, client, relay)
}
