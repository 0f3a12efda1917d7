package guard

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"sigs.k8s.io/knftables"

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
	// Port is the UDP port of the overlay.
	Port int
	// Endpoints are the peer addresses that may send packets to Port.
	Endpoints []netip.Addr
	// Relay lets all addresses send to Port, because peers behind NAT have no known address. The backend must
	// authenticate them.
	Relay bool
}

// braces formats the values as an anonymous nftables set, such as "{ a, b }".
func braces[T fmt.Stringer](items []T) string {
	s := make([]string, len(items))
	for i, p := range items {
		s[i] = p.String()
	}
	slices.Sort(s)
	return "{ " + strings.Join(slices.Compact(s), ", ") + " }"
}

func (r Rules) overlay() []netip.Prefix { return append([]netip.Prefix{r.Burst, r.Host}, r.Cluster...) }

// withPodSubnets returns the ranges of the overlay and PodSubnets. It omits a range that is part of another one.
func (r Rules) withPodSubnets() []netip.Prefix {
	all := slices.Concat(r.overlay(), r.PodSubnets)
	return slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool {
		return slices.ContainsFunc(all, func(o netip.Prefix) bool { return o.Bits() < p.Bits() && o.Overlaps(p) })
	})
}

// transaction returns a transaction that creates or replaces the whole table atomically. The new table has no peers.
func (r Rules) transaction(nft knftables.Interface) *knftables.Transaction {
	tx := nft.NewTransaction()
	tx.Add(&knftables.Table{})
	tx.Delete(&knftables.Table{})
	tx.Add(&knftables.Table{})
	tx.Add(&knftables.Set{Name: peerSet, Type: "ipv4_addr"})
	// For speed, rules that apply to few packets are in separate chains, which most packets never enter.
	add := func(c *knftables.Chain, rules []string) {
		tx.Add(c)
		for _, rule := range rules {
			tx.Add(&knftables.Rule{Chain: c.Name, Rule: rule})
		}
	}
	chain := func(name string, rules ...string) { add(&knftables.Chain{Name: name}, rules) }
	hook := func(name string, t knftables.BaseChainType, h knftables.BaseChainHook, prio string, rules ...string) {
		p := knftables.BaseChainPriority(prio)
		add(&knftables.Chain{Name: name, Type: &t, Hook: &h, Priority: &p}, rules)
	}
	chain("inner", "ip saddr != "+braces(r.withPodSubnets())+" drop")
	chain("tunnel", r.tunnel()...)
	chain("clamp",
		"oifname "+r.device()+" tcp option maxseg size set rt mtu",
		"iifname "+r.device()+" tcp option maxseg size set rt mtu")
	hook("nomasq", knftables.NATType, knftables.PostroutingHook, "srcnat-10", r.sourceNAT()...)
	port := fmt.Sprintf("udp dport %d ", r.Port)
	arriving := []string{"iifname " + r.device() + " jump inner", port + "fib daddr type local goto tunnel"}
	if r.Bridge != "" {
		// Prevent spoofing. A packet with a source address of the pod network must come from the overlay, the bridge or
		// the loopback device.
		arriving = append(arriving,
			fmt.Sprintf(`iifname != { %s, %q, "lo" } ip saddr %s drop`, r.device(), r.Bridge, braces(r.overlay())))
	}
	hook("arriving", knftables.FilterType, knftables.PreroutingHook, "raw", arriving...)
	// This chain drops forged tunnel packets that the chain "tunnel" misses, such as a pod's broadcasts. Valid packets
	// from peers go through this chain, too.
	chain("indirect",
		// Drop packets that reach the tunnel's UDP port through a Kubernetes Service (DNAT).
		"ct status dnat drop",
		// Only peers may send to the tunnel's UDP port. Check this before masquerading hides the real sender.
		"ip saddr != @"+peerSet+" drop")
	if !r.Relay {
		hook("delivered", knftables.FilterType, knftables.InputHook, "filter", port+"goto indirect")
	}
	if r.Bridge != "" && len(r.PodSubnets) > 0 {
		// A pod in the machines' own network can also connect to the real address of this machine, outside the overlay.
		// The replies must take the same way back.
		subnets := braces(r.PodSubnets)
		bypass := fmt.Sprintf("ip daddr %s ct direction reply ct original ip daddr != %s meta mark set meta mark | %#x",
			subnets, braces(r.overlay()), overlay.BypassMark)
		hook("replying", knftables.RouteType, knftables.OutputHook, "mangle", bypass)
		// Prevent spoofing, as in the chain "arriving". Only the route shows whether an address belongs to a pod.
		hook("translated", knftables.FilterType, knftables.PreroutingHook, "dstnat+10", bypass, fmt.Sprintf(
			`iifname != { %s, %q, "lo" } ip saddr %s ip daddr %s fib daddr type != local fib saddr oifname %[1]s drop`,
			r.device(), r.Bridge, subnets, braces(r.withPodSubnets())))
	}
	hook("leaving", knftables.FilterType, knftables.OutputHook, "raw",
		fmt.Sprintf("udp dport %d notrack", r.Port))
	hook("forwarded", knftables.FilterType, knftables.ForwardHook, "mangle", "tcp flags syn jump clamp",
		port+"ip daddr != "+braces(r.overlay())+" goto indirect")
	return tx
}

// serviceMark matches packets that kube-proxy marked for masquerading (its masqueradeBit is 14).
const serviceMark = "meta mark & 0x4000 == 0x4000"

// sourceNAT returns the source NAT rules:
//   - Packets within the pod network keep their source address, unless a pod reaches itself through a Service.
//   - Packets from local pods that leave the pod network get the machine's address.
//   - Packets from the machine itself into the pod network get the machine's overlay address.
//
// The last rule is needed when the machine itself connects to a Service. The kernel chooses the source address before
// DNAT, so it chooses the machine's real address. Peers would reject that address.
func (r Rules) sourceNAT() []string {
	bursts, overlay := braces([]netip.Prefix{r.Burst, r.Host}), braces(r.overlay())
	rules := []string{serviceMark + " return"}
	if len(r.Local) > 0 {
		// Masquerade packets that a pod sends to itself through a Kubernetes Service (hairpin). kube-proxy cannot
		// masquerade them: our source NAT rules run before kube-proxy's, and a connection gets only one source NAT.
		rules = append(rules, "ct status dnat ip saddr . ip daddr "+selfPairs(r.Local)+" masquerade")
	}
	rules = append(rules, fmt.Sprintf("ip saddr %s ip daddr %s snat to ip saddr", bursts, overlay))
	if len(r.Cluster) > 0 {
		rules = append(rules, fmt.Sprintf("ip saddr %s ip daddr %s snat to ip saddr", braces(r.Cluster), bursts))
	}
	rules = append(rules, fmt.Sprintf("oifname %s ip saddr != %s fib saddr type local masquerade", r.device(), overlay))
	if subnets := braces(r.PodSubnets); len(r.PodSubnets) > 0 {
		toPod := fmt.Sprintf("ip saddr %s ip daddr %s snat to ip saddr", bursts, subnets)
		if r.Bridge != "" {
			toPod = "oifname " + r.device() + " " + toPod // the other addresses belong to machines
		}
		rules = append(rules, toPod, fmt.Sprintf("ip saddr %s ip daddr %s snat to ip saddr", subnets, bursts))
	}
	if len(r.Local) > 0 {
		rules = append(rules, fmt.Sprintf("ip saddr %s ip daddr != %s masquerade", braces(r.Local), overlay))
	}
	return rules
}

// selfPairs returns an nftables set with the pair "a . a" for each address a in the ranges. A rule uses the set to
// match packets whose source equals their destination, because nftables cannot compare two fields.
func selfPairs(ranges []netip.Prefix) string {
	var pairs []string
	for _, p := range ranges {
		for a := p.Addr(); p.Contains(a); a = a.Next() {
			pairs = append(pairs, a.String()+" . "+a.String())
		}
	}
	return "{ " + strings.Join(pairs, ", ") + " }"
}

// tunnel returns the rules for incoming tunnel packets. They drop packets from machines that are not peers, because
// VXLAN has no authentication. They also turn off connection tracking, which avoids an extra conntrack entry for each
// flow between pods.
func (r Rules) tunnel() []string {
	if r.Relay {
		return []string{"notrack"}
	}
	return []string{"ip saddr != @" + peerSet + " drop", "notrack"}
}

// device returns the name of the device in quotes, as nft requires it.
func (r Rules) device() string { return fmt.Sprintf("%q", r.Device) }

// peers returns Endpoints as a set.
func (r Rules) peers() map[netip.Addr]bool {
	out := map[netip.Addr]bool{}
	for _, e := range r.Endpoints {
		out[e] = true
	}
	return out
}
