package resolver

import "slices"

// clusterZone returns the zone with [Zone.AllNames], or nil. A cluster without servers has no DNS. Its pods get the
// answers of the machine's servers, as on a kubelet.
func clusterZone(zones []Zone) *Zone {
	for i, z := range zones {
		if z.AllNames && len(z.Servers) > 0 && len(z.Domains) > 0 {
			return &zones[i]
		}
	}
	return nil
}

// lookUp returns the answer for a name in one of the zones, and its source. The answer is nil if there is none.
func (r *Resolver) lookUp(by *asker, q question, zone *Zone, zones []Zone) (*answer, string) {
	cluster := clusterZone(zones)
	if cluster == nil || zone != cluster && !slices.Contains(zone.Domains, ".") {
		return r.resolve(by, q, zone, nil)
	}
	return r.resolve(by, q, cluster, r.cluster.lost())
}
