// Package nftrule has the parts from which we build nftables tables, and sends them to the kernel through netlink.
//
// We never write with the program nft: its keywords change between versions, and a new nft stores descriptions of sets
// that crash an old one, such as kube-proxy's. But users still list, save and load our tables with nft. So each part
// has the form that nft gives it, and no name of a chain or set may be a keyword. nftlab.CheckListings tests that.
package nftrule

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Rule is an nftables rule or a part of one. A rule consists of conditions, followed by an action.
type Rule = []expr.Any

// All joins parts into one rule.
func All(parts ...Rule) Rule { return slices.Concat(parts...) }

// Field is an address in the IPv4 header. Its value is the offset.
type Field uint32

// The addresses of a packet.
const (
	Source      Field = 12
	Destination Field = 16
)

// Load copies the address into a register.
func (f Field) Load(register uint32) Rule {
	return Rule{&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: uint32(f), Len: 4}}
}

// In matches if the address is in the named set.
func (f Field) In(set string) Rule {
	return append(f.Load(1), &expr.Lookup{SourceRegister: 1, SetName: set})
}

// NotIn matches if the address is not in the named set.
func (f Field) NotIn(set string) Rule {
	return append(f.Load(1), &expr.Lookup{SourceRegister: 1, SetName: set, Invert: true})
}

// Is matches one address.
func (f Field) Is(a netip.Addr) Rule { return append(f.Load(1), compare(expr.CmpOpEq, a.AsSlice())) }

// Within matches the addresses of a range.
func (f Field) Within(p netip.Prefix) Rule {
	return append(f.Load(1), mask(net.CIDRMask(p.Bits(), 32)), compare(expr.CmpOpEq, p.Masked().Addr().AsSlice()))
}

// Among returns a rule for each IPv4 range, which matches its addresses and continues with rest.
func (f Field) Among(ranges []netip.Prefix, rest ...Rule) (rules []Rule) {
	for _, p := range ranges {
		if p.IsValid() && p.Addr().Is4() {
			rules = append(rules, All(f.Within(p), All(rest...)))
		}
	}
	return rules
}

// Outside returns the rules of a chain that applies action to the addresses outside all ranges.
func (f Field) Outside(ranges []netip.Prefix, action Rule) []Rule {
	return append(f.Among(ranges, Return()), action)
}

// Local matches the addresses of this machine.
func (f Field) Local() Rule { return f.local(expr.CmpOpEq) }

// NotLocal is the opposite of [Field.Local].
func (f Field) NotLocal() Rule { return f.local(expr.CmpOpNeq) }

func (f Field) local(op expr.CmpOp) Rule {
	return Rule{
		&expr.Fib{Register: 1, FlagSADDR: f == Source, FlagDADDR: f == Destination, ResultADDRTYPE: true},
		compare(op, native(unix.RTN_LOCAL)),
	}
}

// From matches packets that came in through the device.
func From(name string) Rule { return device(expr.MetaKeyIIFNAME, expr.CmpOpEq, name) }

// NotFrom is the opposite of [From].
func NotFrom(name string) Rule { return device(expr.MetaKeyIIFNAME, expr.CmpOpNeq, name) }

// To matches packets that leave through the device.
func To(name string) Rule { return device(expr.MetaKeyOIFNAME, expr.CmpOpEq, name) }

// NotTo is the opposite of [To].
func NotTo(name string) Rule { return device(expr.MetaKeyOIFNAME, expr.CmpOpNeq, name) }

func device(key expr.MetaKey, op expr.CmpOp, name string) Rule {
	return Rule{&expr.Meta{Register: 1, Key: key}, compare(op, deviceName(name))}
}

func deviceName(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}

// State matches connections that are in one of the states, such as [expr.CtStateBitNEW].
func State(bits uint32) Rule {
	return anyBit(&expr.Ct{Register: 1, Key: expr.CtKeySTATE}, native(bits))
}

// Protocol matches an IP protocol, such as [unix.IPPROTO_TCP].
func Protocol(number byte) Rule {
	return Rule{&expr.Meta{Register: 1, Key: expr.MetaKeyL4PROTO}, compare(expr.CmpOpEq, []byte{number})}
}

// LoadPort copies the destination port of TCP, UDP or SCTP into a register.
func LoadPort(register uint32) Rule {
	return Rule{&expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}}
}

// Port matches a protocol and a destination port.
func Port(protocol byte, port uint16) Rule {
	return All(Protocol(protocol), LoadPort(1), Rule{compare(expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, port))})
}

// Accept lets the packet pass this hook of the table.
func Accept() Rule { return Rule{&expr.Verdict{Kind: expr.VerdictAccept}} }

// Drop discards the packet.
func Drop() Rule { return Rule{&expr.Verdict{Kind: expr.VerdictDrop}} }

// Return leaves the chain.
func Return() Rule { return Rule{&expr.Verdict{Kind: expr.VerdictReturn}} }

// Jump runs another chain, and then the next rule.
func Jump(chain string) Rule { return Rule{&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}} }

// Goto runs another chain instead of the remaining rules.
func Goto(chain string) Rule { return Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}} }

func native(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

func compare(op expr.CmpOp, value []byte) expr.Any {
	return &expr.Cmp{Register: 1, Op: op, Data: value}
}

func mask(bits []byte) expr.Any {
	return &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: uint32(len(bits)), Mask: bits, Xor: make([]byte, len(bits))}
}

// anyBit matches if the loaded value has one of the bits.
func anyBit(load expr.Any, bits []byte) Rule {
	return Rule{load, mask(bits), compare(expr.CmpOpNeq, make([]byte, len(bits)))}
}
