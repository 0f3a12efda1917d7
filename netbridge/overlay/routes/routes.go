package routes

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// Route is a route of netbridge.
type Route struct {
	Dst netip.Prefix
	// Via is the next hop: the overlay address of a peer. It is not set if Dst is that address itself.
	Via netip.Addr
	// MTU is 0 if the route has the device's MTU.
	MTU         int
	Unreachable bool
	// Pod is true for a route in [overlay.PodTable], and false for one in the main table.
	Pod bool
}

// Key identifies a route. A normal and an unreachable route can have the same
// destination.
type Key struct {
	Dst         netip.Prefix
	Unreachable bool
	Pod         bool
}

// Table is the current or the desired content of the kernel's main routing table and of [overlay.PodTable].
type Table struct {
	Routes map[Key]Route
	// Foreign describes the routes of other programs, so that Apply does not overwrite them. The map has only routes
	// with metric 0, because only these can collide with our routes to peers.
	Foreign map[netip.Prefix]string
}

// NewTable returns an empty table.
func NewTable() Table { return Table{map[Key]Route{}, map[netip.Prefix]string{}} }

// Desired returns the routes that g requires. Each peer needs a route to its overlay address, and a route to each of
// its pod ranges via this address. mtu is the MTU of the device, in bytes.
func Desired(g overlay.Goal, mtu int) Table {
	t := NewTable()
	for _, p := range g.Peers {
		routeMTU := 0
		if p.MTU < mtu {
			routeMTU = p.MTU
		}
		host := netip.PrefixFrom(p.Host, p.Host.BitLen())
		t.Routes[Key{Dst: host}] = Route{Dst: host, MTU: routeMTU}
		for _, c := range p.CIDRs {
			t.Routes[Key{Dst: c}] = Route{Dst: c, Via: p.Host, MTU: routeMTU}
		}
		for _, c := range p.Pods {
			t.Routes[Key{Dst: c, Pod: true}] = Route{Dst: c, Via: p.Host, MTU: routeMTU, Pod: true}
		}
	}
	for _, c := range g.Unreachable {
		t.Routes[Key{Dst: c, Unreachable: true}] = Route{Dst: c, Unreachable: true}
	}
	return t
}

// Op is one change of the routing table.
type Op struct {
	Del   bool
	Route Route
}

func (o Op) String() string {
	verb := "set"
	if o.Del {
		verb = "remove"
	}
	switch {
	case o.Route.Unreachable:
		return fmt.Sprintf("%s unreachable %s", verb, o.Route.Dst)
	case o.Route.Via.IsValid():
		return fmt.Sprintf("%s route %s via %s", verb, o.Route.Dst, o.Route.Via)
	}
	return fmt.Sprintf("%s route %s", verb, o.Route.Dst)
}

// Plan returns the routes to set and, if prune is true, the routes to remove. Each list is in the order in which
// the kernel accepts the changes.
func Plan(want, have Table, prune bool) (set, remove []Op) {
	for k, r := range want.Routes {
		if have.Routes[k] != r {
			set = append(set, Op{Route: r})
		}
	}
	for k, r := range have.Routes {
		if _, ok := want.Routes[k]; prune && !ok {
			remove = append(remove, Op{Del: true, Route: r})
		}
	}
	slices.SortFunc(set, byDestination)
	slices.SortFunc(remove, byDestination)
	return set, remove
}

// byDestination sorts the main table first, and in it longer prefixes first. So the /32 route to a peer comes before
// the routes via that peer.
func byDestination(x, y Op) int {
	a, b := x.Route, y.Route
	return cmp.Or(cmp.Compare(b.table(), a.table()), cmp.Compare(b.Dst.Bits(), a.Dst.Bits()),
		a.Dst.Addr().Compare(b.Dst.Addr()))
}
