package agent

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
)

// goalOf returns the peers and routes that the machine needs. If the relay has no record, the goal lacks the peers
// behind the relay, and goalOf also returns an error.
func goalOf(st peers.State) (g overlay.Goal, err error) {
	s := st.Settings
	g.Unreachable = unreachableRanges(s, st.ID.Kind())
	relay, hasRelay := st.Peers[s.Relay.ID]
	if s.Relay.ID != "" && s.Relay.ID != st.ID && !hasRelay {
		err = fmt.Errorf("the relay %s is not in the network: start its agent, or change relay of the fabric", s.Relay.ID)
	}
	vms := vmSubnets(st)
	for _, id := range slices.Sorted(maps.Keys(st.Peers)) {
		n := st.Peers[id]
		n.CIDRs = append(slices.Clip(n.CIDRs), vms[id]...)
		p := overlay.Peer{
			Name: string(id), Host: n.Host, Endpoint: n.Endpoint, CIDRs: n.CIDRs, MAC: id.MAC(), Key: n.WG, MTU: n.MTU,
		}
		for _, a := range st.Pods[id] {
			if fabric.Contains(s.PodSubnets, a) {
				p.Pods = append(p.Pods, netip.PrefixFrom(a, a.BitLen()))
			}
		}
		switch sameKind := id.Kind() == st.ID.Kind(); {
		case sameKind && st.ID == s.Relay.ID:
			// The cluster's CNI has the routes between its own nodes. Only relayed packets use the overlay.
			p.CIDRs, p.Pods = nil, append(p.Pods, n.CIDRs...)
		case sameKind && id.Kind() == fabric.KindK8s:
			p.CIDRs, p.Pods = nil, nil
		case s.Relay.ID == "", sameKind && n.Site == st.Own.Site: // there is no NAT between the machines
		case st.ID == s.Relay.ID:
			p.Path.Inward = true
		case id == s.Relay.ID:
			p.Path.Outward = s.Relay.Endpoint
		case hasRelay:
			p.Path.Via, p.MTU = relay.WG, min(p.MTU, relay.MTU)
		default:
			continue
		}
		g.Peers = append(g.Peers, p)
	}
	return g, err
}

// routingRules returns the routing rules that the machine needs.
func routingRules(st peers.State, device string) (rules []overlay.Rule) {
	s := st.Settings
	if s.Relay.ID == st.ID {
		rules = append(rules, overlay.Rule{FromDevice: device})
	}
	switch {
	case len(s.PodSubnets) == 0:
		return rules
	case st.ID.Kind() == fabric.KindNomad:
		return append(rules, overlay.Rule{Unmarked: true})
	}
	return append(rules, overlay.Rule{To: s.BurstCIDR}, overlay.Rule{To: s.HostCIDR})
}
