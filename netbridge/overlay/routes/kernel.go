package routes

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// unreachableMetric is the metric of routes of the type "unreachable". It is very high, so the kernel prefers any other
// route to the same range.
const unreachableMetric = 4278198272

// Dump reads the kernel's main routing table and [overlay.PodTable]. link is the overlay device.
func Dump(link netlink.Link) (Table, error) {
	t := NewTable()
	filter := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, filter, netlink.RT_FILTER_TABLE)
	if err != nil {
		return t, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		t.add(r, link.Attrs().Index)
	}
	return t, nil
}

func (t Table) add(r netlink.Route, index int) {
	dst, ok := prefix(r.Dst)
	pod := r.Table == overlay.PodTable
	if !ok || !pod && r.Table != unix.RT_TABLE_MAIN {
		return
	}
	if r.Protocol != overlay.Protocol {
		if r.Priority == 0 && !pod {
			t.Foreign[dst] = fmt.Sprintf("protocol %s", r.Protocol)
		}
		return
	}
	if r.Type == unix.RTN_UNREACHABLE {
		t.Routes[Key{Dst: dst, Unreachable: true}] = Route{Dst: dst, Unreachable: true}
		return
	}
	via, _ := netip.AddrFromSlice(r.Gw.To4())
	have := Route{Dst: dst, Via: via, MTU: r.MTU, Pod: pod}
	if r.LinkIndex != index {
		// Our route uses the wrong device. To make Plan replace the route, report an impossible MTU.
		have.MTU = -1
	}
	t.Routes[Key{Dst: dst, Pod: pod}] = have
}

func prefix(n *net.IPNet) (netip.Prefix, bool) {
	if n == nil {
		return netip.Prefix{}, false
	}
	a, ok := netip.AddrFromSlice(n.IP.To4())
	ones, _ := n.Mask.Size()
	return netip.PrefixFrom(a, ones), ok
}

// NotFound reports whether the error means that a route or neighbour does not exist.
func NotFound(err error) bool { return errors.Is(err, syscall.ESRCH) || errors.Is(err, syscall.ENOENT) }

// Apply makes one change. Removing a missing route is not an error. Apply never replaces
// or removes routes of other programs.
func (t Table) Apply(link netlink.Link, o Op) error {
	r := &netlink.Route{Table: o.Route.table(), Dst: ipnet(o.Route.Dst), Protocol: overlay.Protocol}
	if o.Route.Unreachable {
		r.Type, r.Priority = unix.RTN_UNREACHABLE, unreachableMetric
	} else {
		r.LinkIndex, r.MTU = link.Attrs().Index, o.Route.MTU
		r.Scope = netlink.SCOPE_LINK
		if o.Route.Via.IsValid() {
			r.Scope, r.Gw, r.Flags = netlink.SCOPE_UNIVERSE, o.Route.Via.AsSlice(), int(netlink.FLAG_ONLINK)
		}
		if foreign, ok := t.Foreign[o.Route.Dst]; ok && !o.Del && !o.Route.Pod {
			// Return an error, because RouteReplace would overwrite the other program's route.
			return fmt.Errorf("another program already has a route to it (%s)", foreign)
		}
	}
	if !o.Del {
		return netlink.RouteReplace(r)
	}
	r.LinkIndex, r.MTU = 0, 0 // the route may be on another device
	if err := netlink.RouteDel(r); !NotFound(err) {
		return err
	}
	return nil
}

func (r Route) table() int {
	if r.Pod {
		return overlay.PodTable
	}
	return unix.RT_TABLE_MAIN
}

func ipnet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
