package resolver

import (
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// noSuchName is an NXDOMAIN answer without records.
var noSuchName = &response{
	wire: []byte{3: dns.RcodeNameError, headerBytes - 1: 0}, rcode: dns.RcodeNameError, negative: true,
}

// clusterZone returns the zone with [Zone.AllNames], or nil.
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
	lost := r.cluster.lost()
	m, source := r.resolve(by, q, cluster, lost)
	switch {
	case source == FromServer || source == FromCache || !isClosed(lost):
		return m, source
	case zone != cluster:
		return r.fallBack(by, q, zone, m)
	case m == nil && r.isSearchForOutsideName(by, q, cluster, zones):
		// After any other error, musl gives up, and glibc waits for the pod's second server, which is in the cluster.
		// Without an SOA record, nobody caches this answer.
		return &answer{response: noSuchName}, Failed
	}
	return m, source
}

// fallBack asks the zone's own servers in place of the cluster's. stale is the cluster's last answer, or nil.
func (r *Resolver) fallBack(by *asker, q question, zone *Zone, stale *answer) (*answer, string) {
	// CoreDNS passes this flag on from other servers. So an answer without it is its own, as from the plugin hosts.
	if stale != nil && !stale.recursionAvailable {
		return stale, FromStale
	}
	m, source := r.resolve(by, q, zone, nil)
	if stale != nil && (m == nil || m.negative) {
		return stale, FromStale // such as a name in a stub domain
	}
	if m != nil { // a pod must not keep the answer for long after the outage
		m.brief = true
	}
	return m, source
}

// isSearchForOutsideName reports whether a name in the cluster's domain consists of an outside name that exists, and one
// of a pod's search domains. A pod asks for example.org.NAMESPACE.svc.cluster.local before it asks for example.org.
func (r *Resolver) isSearchForOutsideName(by *asker, q question, cluster *Zone, zones []Zone) bool {
	prefix, inDomain := strings.CutSuffix(q.name, "."+dns.CanonicalName(cluster.Domains[0]))
	if !inDomain {
		return false
	}
	prefix, inServices := strings.CutSuffix(prefix, ".svc")
	names := []string{prefix + "."}
	if inServices {
		names = append(names, prefix[:strings.LastIndex(prefix, ".")+1]) // without the namespace
	}
	return slices.ContainsFunc(names, func(name string) bool {
		if strings.Count(name, ".") < 2 {
			return false
		}
		zone := findZone(zones, name)
		if zone == nil || zone == cluster {
			return false
		}
		q.name = name
		m, _ := r.lookUp(by, q, zone, zones)
		return m != nil && m.rcode == dns.RcodeSuccess
	})
}
