package resolver

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// Zone is a set of DNS domains, and the DNS servers that answer for them.
type Zone struct {
	// Name is the value of the label "zone" in metrics.
	Name string
	// Domains are the domains of the zone, each with a final dot. Their subdomains are included.
	Domains []string
	// Ranges are the IP ranges for which the zone answers reverse lookups (in-addr.arpa).
	Ranges []netip.Prefix
	// Servers are the zone's servers as host:port, in order of preference.
	Servers []string
	// Refusal, if set, is the reason why all queries are refused. The answers and the log have it.
	Refusal string
	// AllNames is for the zone of a Kubernetes cluster. Its servers also get the queries of the zone with the domain ".".
	AllNames bool
}

// contains reports whether a DNS name is in the zone. The name must be lower case, with a final dot. For a reverse
// lookup, addr is the IP address in the name. For other lookups, addr is the zero value.
func (z *Zone) contains(name string, addr netip.Addr) bool {
	if addr.IsValid() && slices.ContainsFunc(z.Ranges, func(p netip.Prefix) bool { return p.Contains(addr) }) {
		return true
	}
	return slices.ContainsFunc(z.Domains, func(d string) bool { return dns.IsSubDomain(d, name) })
}

// findZone returns the first zone that contains the name, or nil. The name must be in lower case and end with a dot.
func findZone(zones []Zone, name string) *Zone {
	addr := reverseAddr(name)
	for i := range zones {
		if zones[i].contains(name, addr) {
			return &zones[i]
		}
	}
	return nil
}

// reverseAddr parses a reverse DNS name, such as "4.3.2.1.in-addr.arpa.", into an IPv4 address. For other names, it
// returns the zero value.
func reverseAddr(name string) netip.Addr {
	host, ok := strings.CutSuffix(name, ".in-addr.arpa.")
	if !ok {
		return netip.Addr{}
	}
	labels := strings.Split(host, ".")
	slices.Reverse(labels)
	addr, err := netip.ParseAddr(strings.Join(labels, "."))
	if err != nil {
		return netip.Addr{}
	}
	return addr
}
