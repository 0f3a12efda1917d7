package policytable

import (
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// Flags are the sets of the gate that have an address. netbridge/policyrules explains them, and has their values.
type Flags uint16

// An address that is neither Open nor Checked is isolated.
const (
	Exempt Flags = 1 << iota
	Confined
	ResolvesUDP
	ResolvesTCP
	NameServer
	Open
	Checked
	// LimitsEgress is a pod with a policy for egress. That decides about the packets with the tag [Held].
	LimitsEgress
	// ServesDNS is a pod of the cluster's DNS. The client's name server reaches it under any policy.
	ServesDNS
)

// Gate has the flags of the client's addresses.
type Gate map[netip.Addr]Flags

// The programs of all releases write these sets. Those of earlier ones lack the last two.
var gateSets = map[SetName]Flags{
	"open": Open, "checked": Checked, "exempt": Exempt, "confined": Confined, "resolves-udp": ResolvesUDP,
	"resolves-tcp": ResolvesTCP, "name-server": NameServer, "limits-egress": LimitsEgress, "serves-dns": ServesDNS,
}

func (f Flags) set() (name string) {
	for set, flag := range gateSets {
		if flag == f {
			name = string(set)
		}
	}
	return name
}

// marker is in the set "checked", and belongs to no pod. After a downgrade, the agent finds it and writes its own
// rules. Otherwise, it would take ours for them, and the compiled policies would stay as they are.
var marker = netip.MustParseAddr("0.0.0.1")

// fixedSets returns the sets of the gate, and the maps from the pods to their chains.
func fixedSets(gate Gate, chains map[netip.Addr][2]string) map[SetName]Set {
	sets := map[SetName]Set{}
	for name, flag := range gateSets {
		var keys []Key
		if flag == Checked {
			keys = append(keys, Address(marker))
		}
		for address, flags := range gate {
			if flags&flag != 0 {
				keys = append(keys, Address(address))
			}
		}
		slices.Sort(keys)
		sets[name] = Set{Keys: keys}
	}
	for _, d := range []Direction{Ingress, Egress} {
		values := map[Key]string{}
		for address, names := range chains {
			values[Address(address)] = names[d]
		}
		sets[d.pods()] = Set{slices.Sorted(maps.Keys(values)), values}
	}
	return sets
}

// has reports whether a base chain is whole. It may be that of an earlier release.
func (c contents) has(chain string) bool { return c.chains[chain].rules == len(fixedChains("")[chain]) }

// gate returns nil if the table is missing or damaged.
func (c contents) gate() Gate {
	if !c.has(forwarded) {
		return nil
	}
	return c.flags()
}

func (c contents) flags() Gate {
	gate := Gate{}
	for name, flag := range gateSets {
		for _, key := range c.sets[name].Keys {
			gate[key.address()] |= flag
		}
	}
	delete(gate, marker)
	return gate
}

// ReadGate returns nil if the table is missing or damaged. forClient reports whether the table also has the rules for
// connections to the client.
func ReadGate() (gate Gate, forClient bool) {
	have, err := readFixed()
	if err != nil {
		return nil, false
	}
	return have.gate(), have.has(delivered)
}

// Isolate takes an address out of the gate, and ends the connections of its previous owner. It creates the rules if
// they are missing, and leaves those of another release alone.
func Isolate(bridge string, address netip.Addr) error {
	have, err := readFixed()
	if err != nil {
		return err
	}
	gate, missing := have.flags(), fixedChains(bridge)
	delete(gate, address)
	maps.DeleteFunc(missing, func(name string, _ []nftrule.Rule) bool { return have.has(name) })
	// With the chains that lead to it, the program may have lost its rules. An empty chain allows everything.
	damaged := missing[Ingress.check()] != nil || missing[Egress.check()] != nil
	t := &transaction{table: table, have: have}
	for name, set := range fixedSets(gate, nil) {
		if damaged || name.kind() != pods {
			t.writeSet(name, set)
		}
	}
	t.writeChains(missing, comment(bridge))
	if err := t.commit(); err != nil {
		return err
	}
	return EndConnections(address)
}

// Try tests whether the kernel has what the table needs. It changes nothing.
func Try() error {
	t := &transaction{
		table: &nftables.Table{Family: table.Family, Name: Name + "-trial"},
		have:  noContents(),
	}
	for name, set := range fixedSets(nil, nil) {
		t.writeSet(name, set)
	}
	t.writeChains(fixedChains("none"), comment("none"))
	t.do(func(c *nftables.Conn) { c.DelTable(t.table) })
	return errors.Join(t.commit(), EndConnections(marker))
}

// WriteQueued writes a table that has a netfilter queue in place of the program. It serves the released functions of
// netbridge/policyrules, whose callers have an engine of their own.
func WriteQueued(bridge string, gate Gate, queue uint16) (err error) {
	// Some kernels have only iptables' NFQUEUE, and others only nftables' queue.
	number := xt.Unknown(binary.NativeEndian.AppendUint16(nil, queue))
	for _, action := range []expr.Any{&expr.Target{Name: "NFQUEUE", Info: &number}, &expr.Queue{Num: queue}} {
		t := &transaction{table: table}
		if t.have, err = readFixed(); err != nil {
			break
		}
		for name, set := range fixedSets(gate, nil) {
			t.writeSet(name, set)
		}
		chains := fixedChains(bridge)
		chains[Ingress.check()][0], chains[Egress.check()][0] = nftrule.Rule{action}, nftrule.Rule{action}
		t.writeChains(chains, "queue, "+bridge)
		if err = t.commit(); err == nil {
			break
		}
	}
	return err
}
