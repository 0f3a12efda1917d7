package agent

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// Records in Kubernetes go back with a restore of etcd, and end with the cluster. So each Nomad client also has its
// addresses in its Nomad metadata. No other client takes them, even while the owner is off and cannot claim them again.

// setAddresses sets the value of [netstore.AddressesMeta].
func (r *clientState) setAddresses(own fabric.Node) {
	text := netip.PrefixFrom(own.Host, own.Host.BitLen()).String()
	for _, block := range own.CIDRs {
		text += " " + block.String()
	}
	r.addresses.Store(&text)
}

// clientWith returns another Nomad client that has an address in its metadata, or "".
func (a *Agent) clientWith(ctx context.Context, address netip.Prefix) (fabric.ID, error) {
	return nomadwatch.ClientWith(ctx, a.Nomad, address, a.id)
}

// forgetReplacedNodes removes each Kubernetes node from the peers that has no record, and whose addresses another
// Kubernetes node has published. After a rebuild, all Nodes have new UIDs. The old ones would be kept for minutes, and
// the new ones rejected.
func (a *Agent) forgetReplacedNodes(l registry.List) {
	peers := maps.Clone(a.state.Peers)
	maps.DeleteFunc(peers, func(id fabric.ID, old fabric.Node) bool {
		if _, listed := l.Nodes[id]; listed || id.Kind() != fabric.KindK8s {
			return false
		}
		overlaps := func(p netip.Prefix) bool { return slices.ContainsFunc(old.CIDRs, p.Overlaps) }
		for other, n := range l.Nodes {
			if other.Kind() == fabric.KindK8s && (n.Host == old.Host || slices.ContainsFunc(n.CIDRs, overlaps)) {
				return true
			}
		}
		return false
	})
	if len(peers) < len(a.state.Peers) {
		a.view.Start(peers)
	}
}
