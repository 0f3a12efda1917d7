package routes

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// Route is a route of netbridge in the main table.
type Route struct {
	Dst netip.Prefix
	// Via is the next hop: the overlay address of a peer. It is not set if Dst is that address itself.
	Via netip.Addr
	// MTU is 0 if the route has the device's MTU.
	MTU         int
	Unreachable bool
}

// Key identifies a route. A normal and an unreachable route can have the same
// destination.
type Key struct {
	Dst         netip.Prefix
	Unreachable bool
}

// Table is the current or the desired content of the kernel's main routing table.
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
		t.Routes[Key{host, false}] = Route{Dst: host, MTU: routeMTU}
		for _, c := range p.CIDRs {
			t.Routes[Key{c, false}] = Route{Dst: c, Via: p.Host, MTU: routeMTU}
		}
	}
	for _, c := range g.Unreachable {
		t.Routes[Key{c, true}] = Route{Dst: c, Unreachable: true}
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
	for _, k := range slices.SortedFunc(maps.Keys(want.Routes), byKey) {
		if h, ok := have.Routes[k]; !ok || h != want.Routes[k] {
			set = append(set, Op{Route: want.Routes[k]})
		}
	}
	if !prune {
		return set, nil
	}
	for _, k := range slices.SortedFunc(maps.Keys(have.Routes), byKey) {
		if _, ok := want.Routes[k]; !ok {
			remove = append(remove, Op{Del: true, Route: have.Routes[k]})
		}
	}
	return set, remove
}

// byKey sorts longer prefixes first. So the /32 route to a peer comes before the routes via that peer.
func byKey(a, b Key) int {
	return cmp.Or(cmp.Compare(b.Dst.Bits(), a.Dst.Bits()), a.Dst.Addr().Compare(b.Dst.Addr()))
}
