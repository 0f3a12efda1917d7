// Package policyrules writes the nftables table that enforces NetworkPolicies.
//
// Each pod address has a [Mode]: new connections are accepted, dropped, or checked by the policy engine (see
// netbridge/policy). The default is to drop them. If the engine is down, connections that need a check are dropped,
// too. Established connections always pass.
package policyrules

import (
	"cmp"
	"encoding/binary"
	"fmt"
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

func set(t *nftables.Table, m Mode) *nftables.Set {
	return &nftables.Set{Table: t, Name: string(m), KeyType: nftables.TypeIPAddr}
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
	c := &nftables.Conn{}
	if found, err := c.GetRules(table, chain(table)); err != nil || len(found) != len(rules("", nil)) {
		return nil
	}
	modes := Modes{}
	for _, m := range []Mode{Open, Checked} {
		elements, err := c.GetSetElements(set(table, m))
		if err != nil {
			return nil
		}
		for _, e := range elements {
			address, _ := netip.AddrFromSlice(e.Key) // the type of the set guarantees it
			modes[address] = m
		}
	}
	return modes
}

// Write creates or replaces the table atomically.
func Write(bridge string, modes Modes) error {
	return commit(table, bridge, func(c *nftables.Conn) (err error) {
		for _, m := range []Mode{Open, Checked} {
			var elements []nftables.SetElement
			for address, mode := range modes {
				if mode == m {
					elements = append(elements, nftables.SetElement{Key: address.AsSlice()})
				}
			}
			c.FlushSet(set(table, m))
			for part := range slices.Chunk(elements, 500) { // a netlink attribute has at most 64 KiB
				err = cmp.Or(err, c.SetAddElements(set(table, m), part))
			}
		}
		return err
	})
}

// Isolate blocks a new pod's connections until netbridge has looked up the pod's NetworkPolicies.
//
// A previous pod may have used the same address, so Isolate removes the address from the nftables sets [Open] and
// [Checked]. If our nftables table is missing, for example after a reboot, Isolate creates it.
func Isolate(bridge string, address netip.Addr) error {
	if modes := Read(); modes != nil && modes[address] == Isolated {
		return nil
	}
	element := []nftables.SetElement{{Key: address.AsSlice()}}
	return commit(table, bridge, func(c *nftables.Conn) (err error) {
		for _, m := range []Mode{Open, Checked} {
			// Deleting a missing element fails. Adding it first makes the deletion always succeed.
			err = cmp.Or(err, c.SetAddElements(set(table, m), element), c.SetDeleteElements(set(table, m), element))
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
		err = cmp.Or(c.AddSet(set(t, Open), nil), c.AddSet(set(t, Checked), nil))
		// Flush the chain instead of deleting it. A deletion would make the kernel drop all packets that are queued for
		// a NetworkPolicy check.
		c.FlushChain(c.AddChain(chain(t)))
		for _, r := range rules(bridge, queue) {
			c.AddRule(&nftables.Rule{Table: t, Chain: chain(t), Exprs: r})
		}
		if err = cmp.Or(err, more(c), c.Flush()); err == nil {
			return nil
		}
	}
	return fmt.Errorf("write nftables table %s (kernel module xt_NFQUEUE or nft_queue): %w", Table, err)
}

func rules(bridge string, queue expr.Any) [][]expr.Any {
	type rule = []expr.Any
	const source, destination = 12, 16 // offsets in the IPv4 header
	state := func(bits uint32) rule {
		zero := make([]byte, 4)
		return rule{
			&expr.Ct{Register: 1, Key: expr.CtKeySTATE},
			&expr.Bitwise{
				SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, bits), Xor: zero,
			},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: zero},
		}
	}
	lookup := func(offset uint32, m Mode, invert bool) rule {
		return rule{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 4},
			&expr.Lookup{SourceRegister: 1, SetName: string(m), Invert: invert},
		}
	}
	checked := func(offset uint32) rule { return lookup(offset, Checked, false) }
	isolated := func(device expr.MetaKey, offset uint32) rule {
		onBridge := rule{&expr.Meta{Register: 1, Key: device}, &expr.Cmp{Register: 1, Data: append([]byte(bridge), 0)}}
		return slices.Concat(onBridge, lookup(offset, Open, true), lookup(offset, Checked, true))
	}
	drop := &expr.Verdict{Kind: expr.VerdictDrop}
	return []rule{
		append(state(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), &expr.Verdict{Kind: expr.VerdictAccept}),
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
