package policyrules

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Access is a set of flags. Together with the [Mode], it decides about a pod's new connections to its own client. An
// address without flags reaches the client unless it is [Isolated].
type Access uint8

// Each flag has an nftables set.
const (
	// Exempt reaches the client in each mode.
	Exempt Access = 1 << iota
	// Confined has its mode for the client, too.
	Confined
	// ResolvesUDP and ResolvesTCP reach the DNS port of the NameServer in each mode.
	ResolvesUDP
	ResolvesTCP
	// NameServer marks the address of the client's name server, which is no pod.
	NameServer
)

// Accesses maps addresses to their flags.
type Accesses map[netip.Addr]Access

var accessSets = map[Access]string{
	Exempt: "exempt", Confined: "confined", ResolvesUDP: "resolves-udp", ResolvesTCP: "resolves-tcp",
	NameServer: "name-server",
}

// clientChain is separate from [chain], whose rules the programs of earlier releases count and rewrite.
func clientChain(t *nftables.Table) *nftables.Chain {
	return &nftables.Chain{
		Table: t, Name: "delivered", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	}
}

// ReadAccesses is [Read] for the [Access] of each address. It also returns nil for the table of an earlier release.
func ReadAccesses() Accesses {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil
	}
	defer c.CloseLasting()
	if found, err := c.GetRules(table, clientChain(table)); err != nil || len(found) != len(clientRules("", nil)) {
		return nil
	}
	accesses := Accesses{}
	for flag, name := range accessSets {
		addresses, err := readSet(c, name)
		if err != nil {
			return nil
		}
		for _, address := range addresses {
			accesses[address] |= flag
		}
	}
	return accesses
}

func clientRules(bridge string, queue expr.Any) []rule {
	from := func(flag Access) rule { return in(source, accessSets[flag]) }
	resolves := func(flag Access, protocol byte) rule {
		const destinationPort = 2 // the offset in the headers of UDP and TCP
		return slices.Concat(from(flag), in(destination, accessSets[NameServer]), rule{
			&expr.Meta{Register: 1, Key: expr.MetaKeyL4PROTO}, &expr.Cmp{Register: 1, Data: []byte{protocol}},
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: destinationPort, Len: 2},
			&expr.Cmp{Register: 1, Data: []byte{0, 53}}, accept,
		})
	}
	return []rule{
		append(device(expr.MetaKeyIIFNAME, expr.CmpOpNeq, bridge), accept),
		append(state(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept),
		append(from(Exempt), accept),
		append(in(source, string(Open)), accept),
		resolves(ResolvesUDP, unix.IPPROTO_UDP),
		resolves(ResolvesTCP, unix.IPPROTO_TCP),
		append(notIn(source, string(Checked)), drop),
		// Just after an upgrade, the agent has not yet looked up the running pods.
		append(notIn(source, accessSets[Confined]), accept),
		// A policy for all but the private ranges would allow loopback addresses, broadcasts and multicasts.
		{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: destination, Len: 1},
			&expr.Cmp{Register: 1, Data: []byte{127}}, drop,
		},
		slices.Concat(state(expr.CtStateBitNEW), rule{
			&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
			&expr.Cmp{Register: 1, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)}, queue,
		}),
		{drop},
	}
}
