package guard

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	nft "github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// Table is the name of the nftables table. Its family is ip.
const Table = "netbridge"

// Rules is the input for generating the nftables table: devices, addresses and a port.
type Rules struct {
	// Device is the name of the overlay device.
	Device string
	// Bridge is the name of the bridge for pods on a Nomad client. It is empty on a Kubernetes
	// node, where the cluster's CNI connects the pods.
	Bridge string
	// Cluster lists the address ranges of pods on Kubernetes nodes.
	Cluster []netip.Prefix
	// PodSubnets are ranges in which only some addresses belong to pods on Kubernetes nodes.
	PodSubnets []netip.Prefix
	// Burst is the address range of pods on Nomad.
	Burst netip.Prefix
	// Host is the range of the overlay addresses. Each Nomad client and each Kubernetes node has one such address.
	Host netip.Prefix
	// Local are the pod address ranges of this Nomad client. Machines outside the pod network have no route to these
	// ranges. So packets from a local pod to such a machine are masqueraded.
	Local []netip.Prefix
	// VMs are like Local, but move between the clients with the VMs that keep their address.
	VMs []netip.Prefix
	// Port is the UDP port of the overlay.
	Port int
	// Endpoints are the peer addresses that may send packets to Port.
	Endpoints []netip.Addr
	// Relay lets all addresses send to Port, because peers behind NAT have no known address. The backend must
	// authenticate them.
	Relay bool
	// NameServer is where the name server for pods listens, if there is one. It gets the packets for port 53.
	NameServer netip.AddrPort
}

// table identifies our table.
var table = nft.Table{Family: nftables.TableFamilyIPv4, Name: Table}

// The constant sets of the table. The kernel lets no program change them while a rule uses them.
const (
	localSet = "local_addresses" // each address of Local and VMs
	selfSet  = "self_pairs"      // the pair "a . a" for each of them, because nftables cannot compare two fields
)

const src, dst = nft.Source, nft.Destination

// bursts returns the ranges that the pod network itself assigns.
func (r Rules) bursts() []netip.Prefix { return []netip.Prefix{r.Burst, r.Host} }

// overlay returns the ranges whose addresses all belong to the pod network.
func (r Rules) overlay() []netip.Prefix { return append(r.bursts(), r.Cluster...) }

// content returns the whole table, except for the set of peers.
func (r Rules) content() nft.Table {
	ranges, local := r.overlay(), slices.Concat(r.Local, r.VMs)
	all := slices.Concat(ranges, r.PodSubnets)
	t := table
	t.Sets = localSets(local)
	// For speed, rules that apply to few packets are in separate chains, which most packets never enter.
	chain := func(name string, rules ...nft.Rule) { t.Chains = append(t.Chains, nft.Chain{Name: name, Rules: rules}) }
	hook := func(name string, k nftables.ChainType, h *nftables.ChainHook, p nftables.ChainPriority, rules ...nft.Rule) {
		t.Chains = append(t.Chains, nft.Chain{Name: name, Type: k, Hook: h, Priority: &p, Rules: rules})
	}
	const filter = nftables.ChainTypeFilter
	raw, mangle := *nftables.ChainPriorityRaw, *nftables.ChainPriorityMangle

	chain("inner", src.Outside(all, nft.Drop())...)
	chain("outer", r.tunnel()...)
	chain("clamp", nft.All(nft.To(r.Device), nft.ClampMSS()), nft.All(nft.From(r.Device), nft.ClampMSS()))
	chain("from_machine", src.Outside(ranges, nft.Masquerade())...)
	chain("from_local", dst.Outside(ranges, nft.Masquerade())...)
	hook("nomasq", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource-10,
		r.sourceNAT()...)
	port := nft.Port(unix.IPPROTO_UDP, uint16(r.Port))
	fromOutside := nft.All(nft.NotFrom(r.Device), nft.NotFrom(r.Bridge), nft.NotFrom("lo"))
	arriving := []nft.Rule{nft.All(nft.From(r.Device), nft.Jump("inner")), nft.All(port, dst.Local(), nft.Goto("outer"))}
	if r.Bridge != "" {
		// Prevent spoofing. A packet with a source address of the pod network must come from the overlay, the bridge or
		// the loopback device.
		chain("from_outside", src.Among(ranges, nft.Drop())...)
		arriving = append(arriving, nft.All(fromOutside, nft.Jump("from_outside")))
	}
	if len(local) > 0 {
		// A lost client can return with a VM whose address is on another client by now.
		arriving = append(arriving, nft.All(nft.From(r.Bridge), src.NotIn(localSet), src.Within(r.Burst), nft.Drop()))
	}
	hook("arriving", filter, nftables.ChainHookPrerouting, raw, arriving...)
	// This chain drops forged tunnel packets that the chain "outer" misses, such as a pod's broadcasts. Valid packets
	// from peers go through this chain, too.
	chain("indirect",
		// Drop packets that reach the tunnel's UDP port through a Kubernetes Service (DNAT).
		nft.All(nft.Redirected(), nft.Drop()),
		// Only peers may send to the tunnel's UDP port. Check this before masquerading hides the real sender.
		nft.All(src.NotIn(peerSet), nft.Drop()))
	if !r.Relay {
		hook("delivered", filter, nftables.ChainHookInput, *nftables.ChainPriorityFilter,
			nft.All(port, nft.Goto("indirect")))
	}
	if r.Bridge != "" && len(r.PodSubnets) > 0 {
		// A pod in the machines' own network can also connect to the real address of this machine, outside the overlay.
		// The replies must take the same way back.
		var throughOverlay []nft.Rule
		for _, p := range slices.SortedFunc(slices.Values(ranges), netip.Prefix.Compare) {
			throughOverlay = append(throughOverlay, nft.All(nft.OriginallyTo(p), nft.Return()))
		}
		chain("way_back", append(throughOverlay, dst.Among(r.PodSubnets, nft.Mark(overlay.BypassMark))...)...)
		bypass := nft.All(nft.Reply(), nft.Jump("way_back"))
		hook("replying", nftables.ChainTypeRoute, nftables.ChainHookOutput, mangle, bypass)
		// Prevent spoofing, as in the chain "arriving". Only the route shows whether an address belongs to a pod.
		chain("from_subnet", dst.Among(all, dst.NotLocal(), src.RoutedTo(r.Device), nft.Drop())...)
		chain("from_underlay", src.Among(r.PodSubnets, nft.Goto("from_subnet"))...)
		hook("translated", filter, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest+10, bypass,
			nft.All(fromOutside, nft.Goto("from_underlay")))
	}
	hook("leaving", filter, nftables.ChainHookOutput, raw, nft.All(port, nft.NoTrack()))
	chain("passing", dst.Outside(ranges, nft.Goto("indirect"))...)
	hook("forwarded", filter, nftables.ChainHookForward, mangle, nft.All(nft.SYN(), nft.Jump("clamp")),
		nft.All(port, nft.Goto("passing")))
	t.Chains = append(t.Chains, r.nameServerChains()...)
	if len(r.VMs) > 0 {
		t.Chains = append(t.Chains, r.quietChain())
	}
	return t
}

// serviceMark is on packets that kube-proxy marked for masquerading (its masqueradeBit is 14).
const serviceMark = 1 << 14

// sourceNAT returns the source NAT rules:
//   - Packets within the pod network keep their source address, unless a pod reaches itself through a Service.
//   - Packets from local pods that leave the pod network get the machine's address.
//   - Packets from the machine itself into the pod network get the machine's overlay address.
//
// The last rule is needed when the machine itself connects to a Service. The kernel chooses the source address before
// DNAT, so it chooses the machine's real address. Peers would reject that address.
func (r Rules) sourceNAT() []nft.Rule {
	rules := []nft.Rule{nft.All(nft.Marked(serviceMark), nft.Return())}
	keep := func(from, to []netip.Prefix, only ...nft.Rule) {
		for _, rest := range dst.Among(to, nft.All(only...), nft.KeepSource()) {
			rules = append(rules, src.Among(from, rest)...)
		}
	}
	if len(r.Local) > 0 {
		// Masquerade packets that a pod sends to itself through a Kubernetes Service (hairpin). kube-proxy cannot
		// masquerade them: our source NAT rules run before kube-proxy's, and a connection gets only one source NAT.
		rules = append(rules, nft.All(nft.Redirected(), nft.PairIn(selfSet), nft.Masquerade()))
	}
	keep(r.bursts(), r.overlay())
	keep(r.Cluster, r.bursts())
	rules = append(rules, nft.All(nft.To(r.Device), src.Local(), nft.Jump("from_machine")))
	if r.Bridge != "" {
		keep(r.bursts(), r.PodSubnets, nft.To(r.Device)) // the other addresses belong to machines
	} else {
		keep(r.bursts(), r.PodSubnets)
	}
	keep(r.PodSubnets, r.bursts())
	if len(r.Local) > 0 {
		rules = append(rules, nft.All(src.In(localSet), nft.Jump("from_local")))
	}
	return rules
}

// localSets returns localSet and selfSet.
func localSets(ranges []netip.Prefix) []nft.Set {
	pair := nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeIPAddr)
	local := nft.Set{Set: nftables.Set{Name: localSet, KeyType: nftables.TypeIPAddr, Constant: true}}
	self := nft.Set{Set: nftables.Set{Name: selfSet, KeyType: pair, Constant: true}}
	for _, p := range ranges {
		for a := p.Addr(); p.Contains(a); a = a.Next() {
			local.Elements = append(local.Elements, nftables.SetElement{Key: a.AsSlice()})
			self.Elements = append(self.Elements, nftables.SetElement{Key: slices.Repeat(a.AsSlice(), 2)})
		}
	}
	return []nft.Set{local, self}
}

// tunnel returns the rules for incoming tunnel packets. They drop packets from machines that are not peers, because
// VXLAN has no authentication. They also turn off connection tracking, which avoids an extra conntrack entry for each
// flow between pods.
func (r Rules) tunnel() []nft.Rule {
	if r.Relay {
		return []nft.Rule{nft.NoTrack()}
	}
	return []nft.Rule{nft.All(src.NotIn(peerSet), nft.Drop()), nft.NoTrack()}
}

// peers returns Endpoints as a set.
func (r Rules) peers() map[netip.Addr]bool {
	out := map[netip.Addr]bool{}
	for _, e := range r.Endpoints {
		out[e] = true
	}
	return out
}
