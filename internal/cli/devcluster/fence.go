package devcluster

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// A fence keeps the packets for a cluster's addresses on this machine. Without it, they would follow the default route
// whenever a route of the cluster or a rule of kube-proxy is missing.
//
// Routes cannot do this for Services: the kernel needs a route to their addresses before kube-proxy translates them.
type fence struct {
	name string
	// ranges are closed for all senders.
	ranges []netip.Prefix
	// bridges have pods of a cluster without Services. Other programs keep their way to the range of Services.
	bridges []string
}

func (c *Cluster) fence() fence {
	f := fence{name: "nkfence" + c.opts.dirHash()}
	var ranges []string
	switch {
	case c.opts.PodNetwork:
		ranges = []string{serviceCIDR, clusterCIDR, burstCIDR, hostCIDR, nodeLocalDNS + "/32"}
	case c.services:
		ranges = []string{serviceCIDR}
	case c.ownKubernetes():
		f.bridges = []string{c.bridge(), c.onPremBridge()}
	}
	// When a device is deleted, its route goes first. Open connections then send their last packets at once.
	if !c.opts.NoNomad && (c.ownKubernetes() || c.opts.Clients > 0) {
		ranges = append(ranges, c.podSubnet())
	}
	if c.opts.PodNetwork {
		f.ranges = append(f.ranges, c.underlay())
	} else if c.opts.OnPremNode {
		f.ranges = append(f.ranges, c.onPremSubnet())
	}
	for _, r := range ranges {
		f.ranges = append(f.ranges, netip.MustParsePrefix(r))
	}
	for _, m := range c.Machines() {
		f.ranges = append(f.ranges, m.Pods)
	}
	return f
}

func (f fence) table() nftrule.Table {
	rules := []nftrule.Rule{nftrule.All(nftrule.To("lo"), nftrule.Accept())}
	for _, prefix := range []string{"nk", "nb"} { // of the cluster's devices
		rules = append(rules, nftrule.All(nftrule.Rule{
			&expr.Meta{Register: 1, Key: expr.MetaKeyOIFNAME}, &expr.Cmp{Register: 1, Data: []byte(prefix)},
		}, nftrule.Accept()))
	}
	rules = append(rules, nftrule.Destination.Among(f.ranges, nftrule.Drop())...)
	for _, bridge := range f.bridges {
		rules = append(rules, nftrule.All(nftrule.From(bridge),
			nftrule.Destination.Within(netip.MustParsePrefix(serviceCIDR)), nftrule.Drop()))
	}
	return nftrule.Table{Family: nftables.TableFamilyIPv4, Name: f.name, Chains: []nftrule.Chain{{
		Name: "leaving", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPostrouting,
		Priority: nftables.ChainPriorityConntrackDefrag, Rules: rules,
	}}}
}

func (f fence) remove() error {
	if found, _ := f.table().Fingerprint(); found == "" { // who cannot read the table has not written it
		return nil
	}
	_, err := f.table().Delete()
	return err
}
