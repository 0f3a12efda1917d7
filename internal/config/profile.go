package config

import "github.com/nomad-kubelet/nomad-kubelet/translate"

// DefaultMHzPerCore makes one MHz equal to one millicore. It fits clients with cpu_total_compute = 1000 * cores.
const DefaultMHzPerCore = 1000

// Profile returns what translate needs to know about the virtual node. The caller
// sets Region, and also MemoryOversubscription if the configuration does not set it.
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
