package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/vxlan"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/wireguard"
)

// minMTU is the lowest MTU of the overlay that other machines accept (see [fabric.Settings.ValidateNode]).
const minMTU = 1280

func checkEndpoint(endpoint netip.Addr, err error, h host, overhead int) []report.Check {
	check := report.Check{Where: atMachine, What: "endpoint", Result: report.Fail}
	if err != nil {
		check.Found, check.Breaks = err.Error(), "the agent does not start"
		check.Remedy = "set node.endpoint to the source address of this machine's packets to other machines"
		return []report.Check{check}
	}
	l, ok := h.linkWithAddr(endpoint)
	if !ok {
		check.Found, check.Breaks = fmt.Sprintf("no device has the address %s", endpoint), "this machine has no overlay"
		check.Remedy = "set node.endpoint to an address of this machine (ip -4 addr)"
		return []report.Check{check}
	}
	check.Result, check.Found = report.OK, fmt.Sprintf("%s on %s", endpoint, l.name)
	mtu := report.Check{
		Where: atMachine, What: "underlay MTU", Result: report.OK,
		Found: fmt.Sprintf("%d, which leaves %d for pods", l.mtu, l.mtu-overhead),
	}
	if l.mtu-overhead < minMTU {
		least := minMTU + overhead
		mtu.Result, mtu.Found = report.Fail, fmt.Sprintf("%d on %s, but the overlay needs %d", l.mtu, l.name, least)
		mtu.Breaks = "the other machines reject this machine"
		mtu.Remedy = fmt.Sprintf("ip link set %s mtu 1500, if its network supports that; "+
			"otherwise set node.endpoint to an address on a device with an MTU of at least %d", l.name, least)
	}
	return []report.Check{check, mtu}
}

// overhead returns the number of bytes that the backend adds to a packet. If the settings are unknown, it
// assumes VXLAN.
func overhead(s *fabric.Settings) int {
	if s != nil && s.Backend == fabric.BackendWireGuard {
		return wireguard.Overhead
	}
	return vxlan.Overhead
}

// fabricRange is an address range in the settings of the pod network.
type fabricRange struct {
	key    string
	prefix netip.Prefix
}

// checkRanges finds addresses and routes of this machine that conflict with the ranges of the pod network. On a
// Kubernetes node, clusterCIDRs are not checked, because the cluster's own network has routes there.
func checkRanges(s fabric.Settings, n node, own []string, h host) []report.Check {
	ranges := []fabricRange{{"burstCIDR", s.BurstCIDR}, {"hostCIDR", s.HostCIDR}}
	if n.kind == fabric.KindNomad {
		for _, c := range s.ClusterCIDRs {
			ranges = append(ranges, fabricRange{"clusterCIDRs", c})
		}
	}
	if s.ServiceCIDR.IsValid() {
		ranges = append(ranges, fabricRange{"serviceCIDR", s.ServiceCIDR})
	}
	var r report.Report
	for _, x := range ranges {
		r.Add(checkRange(x, own, h))
	}
	for _, o := range s.Overlay() {
		if o.Contains(n.endpoint) {
			r.Add(report.Check{
				Where: atFabric, What: "endpoint outside the overlay", Result: report.Fail,
				Found:  fmt.Sprintf("%s is in %s", n.endpoint, o),
				Breaks: "the other machines reject this machine, because its packets would loop",
				Remedy: "set node.endpoint to an address outside the ranges of the fabric",
			})
		}
	}
	return r.Checks
}

func checkRange(x fabricRange, own []string, h host) report.Check {
	c := report.Check{
		Where: atFabric, What: x.key + " " + x.prefix.String(), Result: report.OK, Found: "no conflict on this machine",
	}
	inside, around := describeOverlaps(x.prefix, own, h)
	switch {
	case len(inside) > 0:
		c.Result, c.Found = report.Fail, strings.Join(inside, "; ")
		c.Breaks = "packets to pods and machines with these addresses go to the wrong place"
		c.Remedy = "remove it (Docker: bip and default-address-pools in /etc/docker/daemon.json; VPN: its pushed routes), " +
			"or create a fabric with other ranges"
	case len(around) > 0:
		c.Result, c.Found = report.Warn, strings.Join(around, "; ")
		c.Breaks = "this machine can no longer reach these addresses in the other network"
		c.Remedy = "nothing, if these addresses are unused; otherwise create a fabric with other ranges"
	}
	return c
}

// describeOverlaps describes this machine's addresses and routes that overlap the range p, in two lists:
//   - inside: addresses and routes within p
//   - around: larger subnets and routes that contain p
//
// It ignores the netbridge agent's devices, which are listed in `own`.
func describeOverlaps(p netip.Prefix, own []string, h host) (inside, around []string) {
	for _, l := range h.links {
		// The addresses of kube-ipvs0 belong to Services, so they are no conflict.
		if slices.Contains(own, l.name) || l.name == "kube-ipvs0" {
			continue
		}
		for _, a := range l.addrs {
			switch {
			case p.Contains(a.Addr()):
				inside = append(inside, fmt.Sprintf("%s has %s", l.name, a))
			case a.Overlaps(p):
				around = append(around, fmt.Sprintf("%s has %s", l.name, a))
			}
		}
	}
	for _, r := range h.routes {
		if slices.Contains(own, r.dev) || !r.dst.Overlaps(p) {
			continue
		}
		text := fmt.Sprintf("a route to %s through %s", r.dst, r.dev)
		if r.dst.Bits() >= p.Bits() {
			inside = append(inside, text)
		} else {
			around = append(around, text)
		}
	}
	return inside, around
}
