package ownnetwork

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// Network is a machine's own network.
type Network struct {
	// Needed has the role of each server and gateway.
	Needed map[netip.Addr]string
	// Subnets are the ranges that the machine reaches without a gateway.
	Subnets []netip.Prefix
}

// Read adds the gateways and subnets of the main routing table to the servers. It skips the routes through the given
// devices. After an error, the result still has the servers.
func Read(servers Servers, skip ...string) (Network, error) {
	n := Network{Needed: map[netip.Addr]string{}}
	skipped := map[int]bool{}
	for _, name := range skip {
		if link, err := netlink.LinkByName(name); err == nil {
			skipped[link.Attrs().Index] = true
		}
	}
	addGateway := func(ip net.IP) {
		if a, ok := netip.AddrFromSlice(ip.To4()); ok {
			n.Needed[a] = "a gateway"
		}
	}
	routes, err := netlink.RouteList(nil, netlink.FAMILY_V4)
	if err != nil {
		err = fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		if skipped[r.LinkIndex] {
			continue
		}
		addGateway(r.Gw)
		for _, hop := range r.MultiPath {
			addGateway(hop.Gw)
		}
		// The route of a device's subnet has a source in that subnet. A route into a VPN has none.
		if r.Scope == netlink.SCOPE_LINK && r.Dst != nil && r.Dst.Contains(r.Src) {
			if p, _ := netip.ParsePrefix(r.Dst.String()); p.Bits() > 0 {
				n.Subnets = append(n.Subnets, p)
			}
		}
	}
	for _, role := range slices.Backward(slices.Sorted(maps.Keys(servers))) {
		for _, a := range servers[role] {
			n.Needed[a] = role
		}
	}
	return n, err
}

// Conflict returns why a pod on the node with the given address must get no route, or "".
//
// If the node is in the same subnet, its CNI takes addresses from that subnet, as on EKS, and no machine has them.
func (n Network) Conflict(pod, node netip.Addr) string {
	if role := n.Needed[pod]; role != "" {
		return "it is the address of " + role
	}
	for _, subnet := range n.Subnets {
		if subnet.Contains(pod) && !subnet.Contains(node) {
			return fmt.Sprintf("it is in this machine's subnet %s", subnet)
		}
	}
	return ""
}
