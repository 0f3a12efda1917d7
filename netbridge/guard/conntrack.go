package guard

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// deleteMasqueraded deletes the conntrack entries of connections that were wrongly masqueraded while our rules were
// missing. The next packet of each connection then creates a correct entry.
func deleteMasqueraded(r Rules) (uint, error) {
	device := -1
	if link, err := netlink.LinkByName(r.Device); err == nil {
		device = link.Attrs().Index
	}
	n, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET,
		masqueraded{r, map[netip.Addr]netlink.Route{}, device})
	if err != nil {
		return n, fmt.Errorf("delete conntrack entries with a wrong source address: %w", err)
	}
	return n, nil
}

// masqueraded is a conntrack filter. It matches connections that were masqueraded although both ends are in the pod
// network. Other programs' NAT rules can masquerade these connections while our rules are missing.
type masqueraded struct {
	r Rules
	// routes caches the results of route.
	routes map[netip.Addr]netlink.Route
	// device is the index of the overlay device.
	device int
}

func (m masqueraded) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	// Replies come from the real destination. f.Forward.DstIP may be only the address of a Kubernetes Service.
	src, dst := address(f.Forward.SrcIP), address(f.Reverse.SrcIP)
	if address(f.Reverse.DstIP) == src || dst == src {
		return false
	}
	burst := func(a netip.Addr) bool { return m.r.Burst.Contains(a) || m.r.Host.Contains(a) }
	cluster := func(a netip.Addr) bool { return fabric.Contains(m.r.Cluster, a) }
	switch {
	case burst(src) && (burst(dst) || cluster(dst)), cluster(src) && burst(dst):
		return true
	case burst(src) && fabric.Contains(m.r.PodSubnets, dst):
		return m.r.Bridge == "" || m.route(dst).LinkIndex == m.device // the other addresses belong to machines
	case fabric.Contains(m.r.PodSubnets, src) && burst(dst):
		// The source can be a machine that calls a Service, which is rightly masqueraded. A UDP flow survives the loss
		// of its entry, but a TCP connection does not.
		direct := address(f.Forward.DstIP) == dst
		return (direct || f.Forward.Protocol == unix.IPPROTO_UDP) && m.route(src).Type != unix.RTN_LOCAL
	}
	return false
}

// route returns the machine's route to an address, or the zero value.
func (m masqueraded) route(to netip.Addr) netlink.Route {
	route, known := m.routes[to]
	if !known {
		if found, _ := netlink.RouteGet(to.AsSlice()); len(found) > 0 {
			route = found[0]
		}
		m.routes[to] = route
	}
	return route
}

func address(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
