package guard

import (
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	nft "github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// quietChain drops two ICMP messages of this machine about its VMs:
//   - "Host unreachable", which would tell a caller to give up while the guest stands still.
//   - Redirects, with which a VM and a pod would bypass the gateway, and go on doing so after the VM has left.
func (r Rules) quietChain() nft.Chain {
	const unreachable, redirect, host = 3, 5, 1
	const innerDestination = 8 + 16 // in the header of the packet that the message is about
	has := func(offset uint32, value ...byte) nft.Rule {
		return nft.Rule{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: uint32(len(value))},
			&expr.Cmp{Register: 1, Data: value},
		}
	}
	drop := func(kind byte, about nft.Rule) nft.Rule {
		return nft.All(nft.Protocol(unix.IPPROTO_ICMP), has(0, kind, host), about, nft.Drop())
	}
	// The other packets skip the rules. These have no set, because nft could not load its own listing of that.
	rules := []nft.Rule{
		nft.All(nft.Protocol(unix.IPPROTO_UDP), nft.Return()), nft.All(nft.Protocol(unix.IPPROTO_TCP), nft.Return()),
	}
	for _, subnet := range r.VMs {
		guest := fabric.Gateway(subnet).Next()
		about := has(innerDestination, guest.AsSlice()...)
		rules = append(rules, drop(unreachable, about), drop(redirect, about), drop(redirect, dst.Is(guest)))
	}
	return nft.Chain{
		Name: "quiet", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookOutput, Priority: nftables.ChainPriorityRaw,
		Rules: rules,
	}
}
