// Package policytable keeps the nftables table that enforces NetworkPolicies. It has two parts.
//
// The [Gate] says which local addresses may connect at all. The CNI plugin takes a new pod's address out of it, and the
// agent puts it in. The [Program] has the compiled policies, and only the agent writes it.
//
// A packet can be in the table during a transaction. It then meets the old rules, and elements from before and after.
// So a lookup that fails never lets a packet pass, and a chain is complete before an element refers to it.
package policytable

import (
	"encoding/binary"
	"net/netip"
	"strings"
)

// Direction is that of a connection, as a local pod sees it.
type Direction uint8

// The directions.
const (
	Ingress Direction = iota
	Egress
)

func (d Direction) String() string { return [...]string{Ingress: "ingress", Egress: "egress"}[d] }

// Program has the compiled policies of a client's pods.
type Program struct {
	// Pods has the names of the chains of each [Checked] address, by direction.
	Pods map[netip.Addr][2]string
	// Chains never change: other rules need another name.
	Chains map[string]Chain
	Sets   map[SetName]Set
}

// Chain allows the connections that one of its rules allows, and drops the others.
type Chain struct {
	Direction Direction
	Rules     []Rule
}

// Rule allows the peers in a set. The zero value allows all connections.
type Rule struct {
	Set SetName
	// Protocol is that of a set of [Ports]. Such a rule leaves the decision to another chain, so it must follow the others.
	Protocol uint8
	// Client allows all addresses of the Nomad client, in place of a set.
	Client bool
}

// Kind is the type of a set.
type Kind string

// The kinds of sets. The first two change by element, when pods come and go.
const (
	Peers     Kind = "peers"     // has an [Address] for each pod
	Endpoints Kind = "endpoints" // has an [Endpoint] for each named port of a pod
	Ranges    Kind = "ranges"    // has intervals of addresses
	Ports     Kind = "ports"     // maps intervals of ports to chains
	pods      Kind = "pods"      // maps addresses to chains
)

// SetName is the name of a set, which begins with its kind. The sets of the gate have none, and are like [Peers].
type SetName string

// Name returns the name of a set of this kind.
func (k Kind) Name(id string) SetName { return SetName(string(k) + "_" + id) }

func (n SetName) kind() Kind {
	kind, _, _ := strings.Cut(string(n), "_")
	return Kind(kind)
}

// Set has the elements of a set or a map.
type Set struct {
	// Keys are sorted, and differ.
	Keys []Key
	// Chains has the values of a map.
	Chains map[Key]string
}

// Key is an element. Its upper half has an address, or the bound of an interval.
type Key uint64

// begins marks the start of an interval. So the end of the interval before it sorts first.
const begins Key = 1

// Address returns the key of an IPv4 address.
func Address(a netip.Addr) Key {
	bytes := a.As4()
	return Key(binary.BigEndian.Uint32(bytes[:])) << 32
}

// Endpoint returns the key of a port at an IPv4 address.
func Endpoint(a netip.Addr, protocol uint8, port uint16) Key {
	return Address(a) | Key(protocol)<<16 | Key(port)
}

// Interval returns the keys of an interval of ports or addresses. In a map, the first one has the value.
func Interval[T uint16 | uint32](first, last T) []Key {
	if last+1 == 0 {
		return []Key{Key(first)<<32 | begins} // an interval that reaches the highest value has no end
	}
	return []Key{Key(first)<<32 | begins, Key(last+1) << 32}
}

func (k Key) address() netip.Addr {
	return netip.AddrFrom4([4]byte{byte(k >> 56), byte(k >> 48), byte(k >> 40), byte(k >> 32)})
}
