package nftrule

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Tag sets the packet's priority. The kernel resets that when the packet is forwarded, or changes its namespace.
func Tag(value uint32) Rule {
	return Rule{
		&expr.Immediate{Register: 1, Data: native(value)},
		&expr.Meta{Register: 1, Key: expr.MetaKeyPRIORITY, SourceRegister: true},
	}
}

// Tagged matches the packets with a [Tag].
func Tagged(value uint32) Rule {
	return Rule{&expr.Meta{Register: 1, Key: expr.MetaKeyPRIORITY}, compare(expr.CmpOpEq, native(value))}
}

// FromGroup matches packets that came in through a device of the group.
func FromGroup(group uint32) Rule {
	return Rule{&expr.Meta{Register: 1, Key: expr.MetaKeyIIFGROUP}, compare(expr.CmpOpEq, native(group))}
}

// FromAnyDevice matches no packet that a program of this machine sends. In the hook postrouting, it misses bridged
// packets, too, and all packets before Linux 5.5.
func FromAnyDevice() Rule {
	return Rule{&expr.Meta{Register: 1, Key: expr.MetaKeyIIF}, compare(expr.CmpOpNeq, native(0))}
}

// Frames matches a type of Ethernet frames, such as [unix.ETH_P_ARP].
func Frames(etherType uint16) Rule {
	return Rule{
		&expr.Meta{Register: 1, Key: expr.MetaKeyPROTOCOL}, compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, etherType)),
	}
}

// NotUnicast matches broadcasts, multicasts and the addresses of this machine.
func (f Field) NotUnicast() Rule {
	return Rule{
		&expr.Fib{Register: 1, FlagSADDR: f == Source, FlagDADDR: f == Destination, ResultADDRTYPE: true},
		compare(expr.CmpOpNeq, native(unix.RTN_UNICAST)),
	}
}

// OriginalPort is [Port] for the destination before any NAT.
func OriginalPort(protocol byte, port uint16) Rule {
	return append(Protocol(protocol),
		&expr.Ct{Register: 1, Key: expr.CtKeyPROTODST}, compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, port)))
}
