package config

import "github.com/nomad-kubelet/nomad-kubelet/translate"

// DefaultMHzPerCore makes one MHz equal to one millicore. This is correct if cpu_total_compute = 1000 * cores.
const DefaultMHzPerCore = 1000

// Profile returns the settings of the virtual node that package translate needs. The caller must set Region. If the
// configuration leaves MemoryOversubscription unset, the caller must set that field, too.
func Profile(n VirtualNode) translate.NodeProfile {
	return translate.NodeProfile{
		Name:                   n.Name,
		Namespace:              n.Namespace,
		NodePool:               n.NodePool,
		Datacenters:            n.Datacenters,
		Network:                n.Network,
		MHzPerCore:             DefaultMHzPerCore,
		MemoryOversubscription: n.MemoryOversubscription != nil && *n.MemoryOversubscription,
		DefaultMemoryMB:        n.DefaultMemoryMB,
		NetworkPolicies:        n.NetworkPolicies,
		ClusterDNS:             n.ClusterDNS,
		ClusterDomain:          n.ClusterDomain,
		HostAccess:             n.HostAccess,
		Runtimes:               n.Runtimes,
	}
}
