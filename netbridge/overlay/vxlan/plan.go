package vxlan

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// table is a current or desired state of the VXLAN device: its neighbours, forwarding entries and routes.
type table struct {
	neighbours map[netip.Addr]string // overlay address to MAC address
	forwarding map[string]netip.Addr // MAC address to endpoint
	routes     routes.Table
}

func newTable() table {
	return table{map[netip.Addr]string{}, map[string]netip.Addr{}, routes.NewTable()}
}

// desired returns the neighbours, forwarding entries and routes that g requires. mtu is the MTU of the device, in
// bytes.
func desired(g overlay.Goal, mtu int) table {
	t := newTable()
	for _, p := range g.Peers {
		mac := p.MAC.String()
		t.neighbours[p.Host] = mac
		t.forwarding[mac] = p.Endpoint
	}
	t.routes = routes.Desired(g, mtu)
	return t
}

// op sets or removes one kernel entry: a neighbour, a bridge FDB entry or a route.
type op struct {
	del  bool
	kind kind
	addr netip.Addr // neighbour, or endpoint of the forwarding entry
	mac  string
	r    routes.Op // if kind is route
}

type kind int

const (
	neighbour kind = iota
	forwarding
	route
)

func (o op) String() string {
	verb := "set"
	if o.del {
		verb = "remove"
	}
	switch o.kind {
	case neighbour:
		return fmt.Sprintf("%s neighbour %s at %s", verb, o.addr, o.mac)
	case forwarding:
		return fmt.Sprintf("%s forwarding of %s to %s", verb, o.mac, o.addr)
	}
	return o.r.String()
}

// plan returns the changes that turn the current table into the desired one. To lose no packets, it adds routes last
// and removes them first: a route needs the peer's ARP and forwarding entries.
func plan(want, have table, prune bool) []op {
	var set, removeRoutes, removeEntries []op
	for _, a := range slices.SortedFunc(maps.Keys(want.neighbours), netip.Addr.Compare) {
		if have.neighbours[a] != want.neighbours[a] {
			set = append(set, op{kind: neighbour, addr: a, mac: want.neighbours[a]})
		}
	}
	for _, m := range slices.Sorted(maps.Keys(want.forwarding)) {
		if have.forwarding[m] != want.forwarding[m] {
			set = append(set, op{kind: forwarding, addr: want.forwarding[m], mac: m})
		}
	}
	setRoutes, obsoleteRoutes := routes.Plan(want.routes, have.routes, prune)
	for _, o := range setRoutes {
		set = append(set, op{kind: route, r: o})
	}
	if !prune {
		return set
	}
	for _, o := range obsoleteRoutes {
		removeRoutes = append(removeRoutes, op{del: true, kind: route, r: o})
	}
	for _, m := range slices.Sorted(maps.Keys(have.forwarding)) {
		if _, ok := want.forwarding[m]; !ok {
			removeEntries = append(removeEntries, op{del: true, kind: forwarding, addr: have.forwarding[m], mac: m})
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(have.neighbours), netip.Addr.Compare) {
		if _, ok := want.neighbours[a]; !ok {
			removeEntries = append(removeEntries, op{del: true, kind: neighbour, addr: a, mac: have.neighbours[a]})
		}
	}
	return slices.Concat(set, removeRoutes, removeEntries)
}
