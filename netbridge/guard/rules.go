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
	burstSet   = "burst_ranges"   // Burst and Host
	clusterSet = "cluster_ranges" // Cluster
	overlaySet = "overlay_ranges" // both of these sets
	subnetSet  = "pod_subnets"    // PodSubnets
	allSet     = "all_ranges"     // all of these sets
	localSet   = "local_ranges"   // Local and VMs
	selfSet    = "self_pairs"     // see selfPairs
)

const src, dst = nft.Source, nft.Destination

// content returns the whole table, except for the set of peers.
func (r Rules) content() nft.Table {
	ranges := append([]netip.Prefix{r.Burst, r.Host}, r.Cluster...)
	local := slices.Concat(r.Local, r.VMs)
	t := table
	t.Sets = []nft.Set{
		nft.Ranges(burstSet, r.Burst, r.Host), nft.Ranges(clusterSet, r.Cluster...), nft.Ranges(overlaySet, ranges...),
		nft.Ranges(subnetSet, r.PodSubnets...), nft.Ranges(allSet, slices.Concat(ranges, r.PodSubnets)...),
		nft.Ranges(localSet, local...), selfPairs(local),
	}
	// For speed, rules that apply to few packets are in separate chains, which most packets never enter.
	chain := func(name string, rules ...nft.Rule) { t.Chains = append(t.Chains, nft.Chain{Name: name, Rules: rules}) }
	hook := func(name string, k nftables.ChainType, h *nftables.ChainHook, p nftables.ChainPriority, rules ...nft.Rule) {
		t.Chains = append(t.Chains, nft.Chain{Name: name, Type: k, Hook: h, Priority: &p, Rules: rules})
	}
	const filter = nftables.ChainTypeFilter
	raw, mangle := *nftables.ChainPriorityRaw, *nftables.ChainPriorityMangle

	chain("inner", nft.All(src.NotIn(allSet), nft.Drop()))
	chain("outer", r.tunnel()...)
	chain("clamp", nft.All(nft.To(r.Device), nft.ClampMSS()), nft.All(nft.From(r.Device), nft.ClampMSS()))
	hook("nomasq", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource-10,
		r.sourceNAT()...)
	port := nft.Port(unix.IPPROTO_UDP, uint16(r.Port))
	fromOutside := nft.All(nft.NotFrom(r.Device), nft.NotFrom(r.Bridge), nft.NotFrom("lo"))
	arriving := []nft.Rule{nft.All(nft.From(r.Device), nft.Jump("inner")), nft.All(port, dst.Local(), nft.Goto("outer"))}
	if r.Bridge != "" {
		// Prevent spoofing. A packet with a source address of the pod network must come from the overlay, the bridge or
		// the loopback device.
		arriving = append(arriving, nft.All(fromOutside, src.In(overlaySet), nft.Drop()))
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
		chain("way_back", append(throughOverlay, nft.Mark(overlay.BypassMark))...)
		bypass := nft.All(dst.In(subnetSet), nft.Reply(), nft.Jump("way_back"))
		hook("replying", nftables.ChainTypeRoute, nftables.ChainHookOutput, mangle, bypass)
		// Prevent spoofing, as in the chain "arriving". Only the route shows whether an address belongs to a pod.
		hook("translated", filter, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest+10, bypass,
			nft.All(fromOutside, src.In(subnetSet), dst.In(allSet), dst.NotLocal(), src.RoutedTo(r.Device), nft.Drop()))
	}
	hook("leaving", filter, nftables.ChainHookOutput, raw, nft.All(port, nft.NoTrack()))
	hook("forwarded", filter, nftables.ChainHookForward, mangle, nft.All(nft.SYN(), nft.Jump("clamp")),
		nft.All(port, dst.NotIn(overlaySet), nft.Goto("indirect")))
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
	keep := func(from, to string) nft.Rule { return nft.All(src.In(from), dst.In(to), nft.KeepSource()) }
	rules := []nft.Rule{nft.All(nft.Marked(serviceMark), nft.Return())}
	if len(r.Local) > 0 {
		// Masquerade packets that a pod sends to itself through a Kubernetes Service (hairpin). kube-proxy cannot
		// masquerade them: our source NAT rules run before kube-proxy's, and a connection gets only one source NAT.
		rules = append(rules, nft.All(nft.Redirected(), nft.PairIn(selfSet), nft.Masquerade()))
	}
	rules = append(rules, keep(burstSet, overlaySet))
	if len(r.Cluster) > 0 {
		rules = append(rules, keep(clusterSet, burstSet))
	}
	rules = append(rules, nft.All(nft.To(r.Device), src.NotIn(overlaySet), src.Local(), nft.Masquerade()))
	if len(r.PodSubnets) > 0 {
		toPod := keep(burstSet, subnetSet)
		if r.Bridge != "" {
			toPod = nft.All(nft.To(r.Device), toPod) // the other addresses belong to machines
		}
		rules = append(rules, toPod, keep(subnetSet, burstSet))
	}
	if len(r.Local) > 0 {
		rules = append(rules, nft.All(src.In(localSet), dst.NotIn(overlaySet), nft.Masquerade()))
	}
	return rules
}

// selfPairs returns an nftables set with the pair "a . a" for each address a in the ranges. A rule uses the set to
// match packets whose source equals their destination, because nftables cannot compare two fields.
func selfPairs(ranges []netip.Prefix) nft.Set {
	pair := nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeIPAddr)
	s := nft.Set{Set: nftables.Set{Name: selfSet, KeyType: pair, Constant: true}}
	for _, p := range ranges {
		for a := p.Addr(); p.Contains(a); a = a.Next() {
			s.Elements = append(s.Elements, nftables.SetElement{Key: slices.Repeat(a.AsSlice(), 2)})
		}
	}
	return s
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
