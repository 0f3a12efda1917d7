// Package policyrules writes the nftables table that enforces NetworkPolicies.
//
// Each pod address has a [Mode]: new connections are accepted, dropped, or checked by the policy engine (see
// netbridge/policy). The default is to drop them. If the engine is down, connections that need a check are dropped,
// too. Established connections always pass. For connections to the client itself, see [Access].
package policyrules

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
)

const (
	// Table is the name of netbridge's nftables table for NetworkPolicies (family ip).
	Table = "netbridge-policies"
	// EngineTable is the table that the library kube-network-policies creates (family inet). It must match no packets,
	// so we give the library a node name that does not exist. Our rules are in [Table].
	EngineTable = "netbridge-policy-engine"
	// Queue is the number of the netfilter queue that carries packets to the policy engine.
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

var table = &nftables.Table{Family: nftables.TableFamilyIPv4, Name: Table}

// setNames has all sets of the table.
var setNames = append([]string{string(Open), string(Checked)}, slices.Sorted(maps.Values(accessSets))...)

func set(t *nftables.Table, name string) *nftables.Set {
	return &nftables.Set{Table: t, Name: name, KeyType: nftables.TypeIPAddr}
}

func readSet(c *nftables.Conn, name string) (addresses []netip.Addr, err error) {
	elements, err := c.GetSetElements(set(table, name))
	for _, e := range elements {
		address, _ := netip.AddrFromSlice(e.Key) // the type of the set guarantees it
		addresses = append(addresses, address)
	}
	return addresses, err
}

func chain(t *nftables.Table) *nftables.Chain {
	return &nftables.Chain{
		Table: t, Name: "forwarded", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
	}
}

// Read returns the [Mode] of each address in the kernel's nftables table. It returns nil if the table is missing or
// damaged.
func Read() Modes {
	c, err := nftables.New(nftables.AsLasting()) // otherwise, each request would open a socket
	if err != nil {
		return nil
	}
	defer c.CloseLasting()
	if found, err := c.GetRules(table, chain(table)); err != nil || len(found) != len(rules("", nil)) {
		return nil
	}
	modes := Modes{}
	for _, m := range []Mode{Open, Checked} {
		addresses, err := readSet(c, string(m))
		if err != nil {
			return nil
		}
		for _, address := range addresses {
			modes[address] = m
		}
	}
	return modes
}

// Write is [WriteAll] with unchanged accesses.
func Write(bridge string, modes Modes) error { return WriteAll(bridge, modes, ReadAccesses()) }

// WriteAll creates or replaces the table atomically.
func WriteAll(bridge string, modes Modes, accesses Accesses) error {
	elements := map[string][]nftables.SetElement{}
	for address, mode := range modes {
		elements[string(mode)] = append(elements[string(mode)], nftables.SetElement{Key: address.AsSlice()})
	}
	for address, access := range accesses {
		for flag, name := range accessSets {
			if access&flag != 0 {
				elements[name] = append(elements[name], nftables.SetElement{Key: address.AsSlice()})
			}
		}
	}
	return commit(table, bridge, func(c *nftables.Conn) (err error) {
		for _, name := range setNames {
			c.FlushSet(set(table, name))
			for part := range slices.Chunk(elements[name], 500) { // a netlink attribute has at most 64 KiB
				err = cmp.Or(err, c.SetAddElements(set(table, name), part))
			}
		}
		return err
	})
}

// Isolate blocks a new pod's connections until netbridge has looked up the pod's NetworkPolicies.
//
// A previous pod may have used the same address, so Isolate removes the address from all nftables sets. If our nftables
// table is missing, for example after a reboot, Isolate creates it.
func Isolate(bridge string, address netip.Addr) error {
	modes, accesses := Read(), ReadAccesses()
	if modes != nil && accesses != nil && modes[address] == Isolated && accesses[address] == 0 {
		return nil
	}
	element := []nftables.SetElement{{Key: address.AsSlice()}}
	return commit(table, bridge, func(c *nftables.Conn) (err error) {
		for _, name := range setNames {
			// Deleting a missing element fails. Adding it first makes the deletion always succeed.
			err = cmp.Or(err, c.SetAddElements(set(table, name), element), c.SetDeleteElements(set(table, name), element))
		}
		return err
	})
}

// Try tests whether the kernel supports the rules of this package, and returns an error if not. It changes nothing.
func Try() error {
	trial := &nftables.Table{Family: table.Family, Name: Table + "-trial"}
	return commit(trial, "none", func(c *nftables.Conn) error { c.DelTable(trial); return nil })
}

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

// commit writes the table t and its rules in one transaction. The callback can add other changes to this transaction.
func commit(t *nftables.Table, bridge string, more func(*nftables.Conn) error) (err error) {
	// Try both ways to queue a packet: some kernels have only iptables' NFQUEUE, and others only nftables' queue.
	number := xt.Unknown(binary.NativeEndian.AppendUint16(nil, Queue))
	for _, queue := range []expr.Any{&expr.Target{Name: "NFQUEUE", Info: &number}, &expr.Queue{Num: Queue}} {
		c := &nftables.Conn{}
		c.AddTable(t)
		err = nil
		for _, name := range setNames {
			err = cmp.Or(err, c.AddSet(set(t, name), nil))
		}
		fill := func(chain *nftables.Chain, rules []rule) {
			// Flush the chain instead of deleting it. A deletion would make the kernel drop all packets that are queued
			// for a NetworkPolicy check.
			c.FlushChain(c.AddChain(chain))
			for _, r := range rules {
				c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: r})
			}
		}
		fill(chain(t), rules(bridge, queue))
		fill(clientChain(t), clientRules(bridge, queue))
		if err = cmp.Or(err, more(c), c.Flush()); err == nil {
			return nil
		}
	}
	return fmt.Errorf("write nftables table %s (kernel module xt_NFQUEUE or nft_queue): %w", Table, err)
}

type rule = []expr.Any

const source, destination = 12, 16 // offsets in the IPv4 header

var accept, drop = &expr.Verdict{Kind: expr.VerdictAccept}, &expr.Verdict{Kind: expr.VerdictDrop}

func state(bits uint32) rule {
	zero := make([]byte, 4)
	return rule{
		&expr.Ct{Register: 1, Key: expr.CtKeySTATE},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, bits), Xor: zero,
		},
		&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: zero},
	}
}

func lookup(offset uint32, set string, invert bool) rule {
	return rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 4},
		&expr.Lookup{SourceRegister: 1, SetName: set, Invert: invert},
	}
}

func in(offset uint32, set string) rule    { return lookup(offset, set, false) }
func notIn(offset uint32, set string) rule { return lookup(offset, set, true) }

func device(key expr.MetaKey, op expr.CmpOp, name string) rule {
	return rule{&expr.Meta{Register: 1, Key: key}, &expr.Cmp{Register: 1, Op: op, Data: append([]byte(name), 0)}}
}

func rules(bridge string, queue expr.Any) []rule {
	checked := func(offset uint32) rule { return in(offset, string(Checked)) }
	isolated := func(key expr.MetaKey, offset uint32) rule {
		return slices.Concat(device(key, expr.CmpOpEq, bridge), notIn(offset, string(Open)), notIn(offset, string(Checked)))
	}
	return []rule{
		append(state(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept),
		append(isolated(expr.MetaKeyIIFNAME, source), drop),
		append(isolated(expr.MetaKeyOIFNAME, destination), drop),
		slices.Concat(checked(source), state(expr.CtStateBitNEW), rule{queue}),
		slices.Concat(checked(destination), state(expr.CtStateBitNEW), rule{queue}),
		// Established and new connections were handled above, so these packets are invalid. Drop them, because a
		// truncated TCP header can crash kube-network-policies v0.8.0 (parsePacket).
		append(checked(source), drop),
		append(checked(destination), drop),
	}
}
