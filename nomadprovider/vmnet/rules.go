package vmnet

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

const tableName = "nomad-kubelet-vm"

type exprs = nftrule.Rule

// Byte offsets in the headers of Ethernet, IPv4, ARP (RFC 826, with Ethernet and IPv4 addresses) and UDP.
const (
	etherDestination, etherSource = 0, 6
	ipProtocol, ipSource, ipDest  = 9, 12, 16
	arpSender, arpTarget          = 14, 24
	udpDest                       = 2
)

const (
	dhcpServer, dhcpClient = 67, 68
	// packetHost is the type of frames that are addressed to this machine (PACKET_HOST in linux/if_packet.h).
	packetHost = 0
)

func compare(op expr.CmpOp, value []byte) expr.Any {
	return &expr.Cmp{Op: op, Register: 1, Data: value}
}

func header(base expr.PayloadBase, offset uint32, op expr.CmpOp, value []byte) exprs {
	return exprs{&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(value))}, compare(op, value)}
}

func ether(offset uint32, op expr.CmpOp, mac net.HardwareAddr) exprs {
	return header(expr.PayloadBaseLLHeader, offset, op, mac)
}

func protocol(number uint16) exprs {
	return exprs{&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, number))}
}

// ip matches IPv4 packets by the address at the given header offset.
func ip(offset uint32, op expr.CmpOp, a netip.Addr) exprs {
	return append(protocol(unix.ETH_P_IP), header(expr.PayloadBaseNetworkHeader, offset, op, a.AsSlice())...)
}

func arp(offset uint32, op expr.CmpOp, a netip.Addr) exprs {
	return append(protocol(unix.ETH_P_ARP), header(expr.PayloadBaseNetworkHeader, offset, op, a.AsSlice())...)
}

func udpTo(port uint16) exprs {
	return slices.Concat(protocol(unix.ETH_P_IP),
		header(expr.PayloadBaseNetworkHeader, ipProtocol, expr.CmpOpEq, []byte{unix.IPPROTO_UDP}),
		header(expr.PayloadBaseTransportHeader, udpDest, expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, port)))
}

// toSelf redirects a frame to the bridge itself. mac is the bridge's MAC.
func toSelf(mac net.HardwareAddr) exprs {
	return exprs{
		&expr.Immediate{Register: 1, Data: mac},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader,
			Offset: etherDestination, Len: uint32(len(mac))},
		&expr.Immediate{Register: 1, Data: []byte{packetHost}},
		&expr.Meta{Key: expr.MetaKeyPKTTYPE, SourceRegister: true, Register: 1},
	}
}

// writeRules replaces the nftables table atomically.
func writeRules(up string, address netip.Addr, guest, bridge net.HardwareAddr) error {
	const eq, ne = expr.CmpOpEq, expr.CmpOpNeq
	none := netip.IPv4Unspecified() // the guest's source address before it gets one from DHCP
	all, from, drop, accept := nftrule.All, nftrule.From, nftrule.Drop, nftrule.Accept
	chains := []struct {
		name     string
		hook     *nftables.ChainHook
		priority *nftables.ChainPriority
		policy   nftables.ChainPolicy
		rules    []exprs
	}{
		// This chain runs before the bridge decides where to send a frame.
		{"prerouting", nftables.ChainHookPrerouting, nftables.ChainPriorityRaw, nftables.ChainPolicyAccept, []exprs{
			// The network outside the pod can send the guest's own frames back (hairpin mode). Drop them, unless they
			// are now for the guest: it has then called itself through a Service.
			all(from(up), ether(etherSource, eq, guest), ether(etherDestination, ne, guest), drop()),
			// The guest must use its own MAC and the pod's address.
			all(from(tapName), ether(etherSource, ne, guest), drop()),
			all(from(tapName), arp(arpSender, ne, address), arp(arpSender, ne, none), drop()),
			all(from(tapName), ip(ipSource, ne, address), ip(ipSource, ne, none), drop()),
			// The agent on the client connects to the guest from a link-local address. The guest has no route to that
			// address, so it sends its replies to the default gateway. Redirect these replies to the agent.
			all(from(tapName), ip(ipDest, eq, self), toSelf(bridge)),
		}},
		{"input", nftables.ChainHookInput, nftables.ChainPriorityFilter, nftables.ChainPolicyAccept,
			[]exprs{all(nftrule.NotFrom(tapName), drop())}},
		{"forward", nftables.ChainHookForward, nftables.ChainPriorityFilter, nftables.ChainPolicyDrop, []exprs{
			all(arp(arpTarget, eq, self), drop()),
			all(arp(arpSender, eq, self), drop()),
			all(ip(ipDest, eq, self), drop()),
			all(ip(ipSource, eq, self), drop()),
			// Block DHCP between the guest and the outside network. The guest must use our own DHCP server.
			all(from(tapName), udpTo(dhcpServer), drop()),
			all(from(up), udpTo(dhcpClient), drop()),
			all(protocol(unix.ETH_P_ARP), accept()),
			all(protocol(unix.ETH_P_IP), accept()),
		}},
		{"output", nftables.ChainHookOutput, nftables.ChainPriorityFilter, nftables.ChainPolicyAccept,
			[]exprs{all(nftrule.NotTo(tapName), drop())}},
	}
	table := nftrule.Table{Family: nftables.TableFamilyBridge, Name: tableName}
	for _, c := range chains {
		table.Chains = append(table.Chains, nftrule.Chain{
			Name: c.name, Type: nftables.ChainTypeFilter, Hook: c.hook, Priority: c.priority, Policy: &c.policy, Rules: c.rules,
		})
	}
	return table.Write()
}
