package guard

import (
	"encoding/binary"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	nft "github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// Offsets from the start of the transport header. An ICMP error quotes the IP and UDP headers of its cause.
const (
	sourcePort, destinationPort, icmpType              = 0, 2, 0
	noChecksum, icmpChecksum, udpChecksum, tcpChecksum = 0, 2, 6, 16
	quotedDestination, quotedPort                      = 8 + uint32(dst), 8 + 20 + destinationPort
)

// nameServerChains make NameServer answer at port 53 of its address, whichever program has bound that port.
//
// They change the port of each packet, after all filters on its way in, and before them on its way out. So firewalls and
// conntrack see only port 53. With DNAT, a firewall would have to allow the real port, and a flow that began without
// the rule would stay with the other program.
func (r Rules) nameServerChains() []nft.Chain {
	if !r.NameServer.IsValid() {
		return nil
	}
	const afterFilters, beforeFilters, unreachable = 1000, -1000, 3
	address := r.NameServer.Addr()
	public, bound := []byte{0, 53}, binary.BigEndian.AppendUint16(nil, r.NameServer.Port())
	in := replacePort(dst.Is(address), destinationPort, public, bound)
	out := replacePort(src.Is(address), sourcePort, bound, public)
	// While the agent is down, this error makes a pod ask its second server at once.
	out = append(out, nft.All(src.Is(address), nft.Protocol(unix.IPPROTO_ICMP), has(icmpType, []byte{unreachable}),
		has(quotedDestination, address.AsSlice()), replace(quotedPort, bound, public, icmpChecksum)))
	chain := func(name string, hook *nftables.ChainHook, priority nftables.ChainPriority, rules []nft.Rule) nft.Chain {
		return nft.Chain{Name: name, Type: nftables.ChainTypeFilter, Hook: hook, Priority: &priority, Rules: rules}
	}
	return []nft.Chain{
		chain("dns_queries", nftables.ChainHookInput, afterFilters, in),
		chain("dns_answers", nftables.ChainHookOutput, beforeFilters, out),
	}
}

// replacePort returns the rules that change a port of UDP and TCP in some packets.
func replacePort(packets nft.Rule, port uint32, from, to []byte) []nft.Rule {
	udp, tcp := nft.Protocol(unix.IPPROTO_UDP), nft.Protocol(unix.IPPROTO_TCP)
	return []nft.Rule{
		nft.All(packets, udp, has(udpChecksum, []byte{0, 0}), replace(port, from, to, noChecksum)), // it is optional
		nft.All(packets, udp, replace(port, from, to, udpChecksum)),
		nft.All(packets, tcp, replace(port, from, to, tcpChecksum)),
	}
}

// has matches a value at an offset from the transport header.
func has(offset uint32, value []byte) nft.Rule {
	return nft.Rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: uint32(len(value))},
		&expr.Cmp{Register: 1, Data: value},
	}
}

// replace changes such a value, and corrects the checksum at another offset.
func replace(offset uint32, from, to []byte, checksum uint32) nft.Rule {
	write := &expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset,
		Len: uint32(len(to)),
	}
	if checksum != noChecksum {
		write.CsumType, write.CsumOffset = expr.CsumTypeInet, checksum
	}
	return append(has(offset, from), &expr.Immediate{Register: 1, Data: to}, write)
}
