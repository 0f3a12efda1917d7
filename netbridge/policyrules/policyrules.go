// Package policyrules gives access to the nftables table that enforces NetworkPolicies.
//
// Each pod address has a [Mode]: new connections are accepted, dropped, or checked against the policies (see
// netbridge/policy). The default is to drop them. Established connections always pass. For connections to the client
// itself, see [Access].
//
// The table is "ip netbridge-policies". Its set open has the pods that no policy selects, and its set checked has the
// other pods. The CNI plugin takes a new pod's address out of both, and deletes its conntrack entries. A second chain
// checks connections to the client itself. Pods in the set exempt pass, and those in confined are checked. A third
// chain applies the ingress rules to the connections that the client begins.
package policyrules

import (
	"cmp"
	"net/netip"

	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

const (
	// Table is the name of netbridge's nftables table for NetworkPolicies (family ip).
	Table = policytable.Name
	// EngineTable is a table that agents of earlier releases have created (family inet). It matches no packets.
	EngineTable = "netbridge-policy-engine"
	// Queue is the number of the netfilter queue of [WriteAll].
	Queue = 8473
)

// Mode is how the table treats new connections from and to an address.
type Mode string

// The modes of an address. Open and Checked each have an nftables set with the same name. An address in neither set is
// Isolated.
const (
	Isolated Mode = ""        // drop new connections
	Open     Mode = "open"    // accept new connections
	Checked  Mode = "checked" // accept new connections if the NetworkPolicies allow them
)

// Modes maps addresses to their modes. An address that is not in the map is [Isolated].
type Modes map[netip.Addr]Mode

var modeFlags = map[Mode]policytable.Flags{Open: policytable.Open, Checked: policytable.Checked}

// Read returns the [Mode] of each address in the kernel's nftables table. It returns nil if the table is missing or
// damaged.
func Read() Modes {
	gate, _ := policytable.ReadGate()
	if gate == nil {
		return nil
	}
	modes := Modes{}
	for address, flags := range gate {
		for mode, flag := range modeFlags {
			if flags&flag != 0 {
				modes[address] = mode
			}
		}
	}
	return modes
}

// Write is [WriteAll] with unchanged accesses.
func Write(bridge string, modes Modes) error { return WriteAll(bridge, modes, ReadAccesses()) }

// WriteAll creates or replaces the table atomically, for a program with a policy engine of its own: new connections of
// [Checked] addresses go to [Queue]. netbridge does not call it.
func WriteAll(bridge string, modes Modes, accesses Accesses) error {
	gate := policytable.Gate{}
	for address, mode := range modes {
		gate[address] = modeFlags[mode]
	}
	for address, access := range accesses {
		gate[address] |= policytable.Flags(access)
	}
	return policytable.WriteQueued(bridge, gate, Queue)
}

// Isolate blocks a new pod's connections until netbridge has looked up the pod's NetworkPolicies.
//
// A previous pod may have used the same address, so Isolate takes away its mode, its access and its connections. If our
// nftables table is missing, for example after a reboot, Isolate creates it.
func Isolate(bridge string, address netip.Addr) error { return policytable.Isolate(bridge, address) }

// Try tests whether the kernel supports the rules of NetworkPolicies, and returns an error if not. It changes nothing.
func Try() error { return policytable.Try() }

// Remove deletes [Table] and [EngineTable], if they exist.
func Remove() error {
	c := &nftables.Conn{}
	tables, err := c.ListTables()
	for _, t := range tables {
		if t.Name == Table || t.Name == EngineTable {
			c.DelTable(t)
		}
	}
	return cmp.Or(err, c.Flush())
}
