package resolver

import (
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// searchPatience is how long a search can wait between two names. resolv.conf allows a timeout of 30 seconds.
	searchPatience = 35 * time.Second
	// mostSearches is the number of names that are noted for a caller. Above it, all its searches count as broken.
	mostSearches = 512
	// mostSearchers is above the number of a client's pods.
	mostSearchers = 1024
)

// searches knows which searches have got a failure in place of an answer.
//
// A pod asks for api.dev.svc.cluster.local before it asks for api.dev. After SERVFAIL, glibc and Go go on to the next
// name, so the pod would take a public address for that of the Service. Therefore the last name must fail, too. So
// must those with the pod's own search domains, which come after the cluster's.
type searches struct {
	seed maphash.Seed

	mu       sync.Mutex
	byCaller map[netip.Addr]*brokenSearches
	pruned   time.Time
}

type brokenSearches struct {
	// until has a time for each search domain, by the hash of a name without that domain.
	until map[uint64][searchDomains]time.Time
	// overflow is until when the map is incomplete.
	overflow time.Time
	// cluster is the name of the zone in which the searches have failed.
	cluster string
}

// The search domains of a pod.
const (
	ofCluster = iota
	ofServices
	ofNamespace
	// ofPod represents those of dnsConfig, which can be any outside the cluster. Its time is set when a search that has
	// missed a Service leaves the cluster's domains. Only then is it known which labels the pod has searched for.
	ofPod
	searchDomains
)

// searchedFor returns for each search domain the name that it would turn into the given one, or "".
func searchedFor(name string, zone *Zone) (names [searchDomains]string) {
	if len(zone.Servers) == 0 || len(zone.Domains) == 0 {
		return names
	}
	prefix, inDomain := strings.CutSuffix(name, "."+zone.Domains[0])
	if service, inServices := strings.CutSuffix(prefix, ".svc"); inDomain && inServices {
		names[ofServices], names[ofNamespace] = service+".", service[:strings.LastIndex(service, ".")+1]
	} else if inDomain {
		names[ofCluster] = prefix + "."
	}
	return names
}

func (s *searches) hash(name string, qtype uint16) uint64 {
	return maphash.Comparable(s.seed, question{name: name, qtype: qtype})
}

// note takes the result of a query.
func (s *searches) note(caller netip.Addr, q question, zone *Zone, failed bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.prune(now)
	b := s.byCaller[caller]
	if b == nil && (!failed || len(s.byCaller) >= mostSearchers) {
		return
	}
	for domain, name := range searchedFor(q.name, zone) {
		if name == "" {
			continue
		}
		if b == nil {
			b = &brokenSearches{until: map[uint64][searchDomains]time.Time{}}
			s.byCaller[caller] = b
		}
		key, end := s.hash(name, q.qtype), time.Time{}
		if failed {
			end = now.Add(searchPatience)
		}
		if until, known := b.until[key]; known || failed && len(b.until) < mostSearches {
			until[domain] = end
			if domain == ofCluster && (now.Before(until[ofServices]) || now.Before(until[ofNamespace])) {
				until[ofPod], b.cluster = now.Add(searchPatience), zone.Name
			} else if domain == ofCluster {
				until[ofPod] = time.Time{}
			}
			b.until[key] = until
		} else if failed {
			b.overflow = end
		}
	}
}

// broken reports whether a query may be the rest of a search that has got a failure.
func (s *searches) broken(caller netip.Addr, q question, zone *Zone, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.byCaller[caller]
	if b == nil {
		return false
	}
	for i := range len(q.name) {
		if q.name[i] == '.' && zone.Name != b.cluster && now.Before(b.until[s.hash(q.name[:i+1], q.qtype)][ofPod]) {
			return true
		}
	}
	until := b.until[s.hash(q.name, q.qtype)]
	return slices.ContainsFunc(until[:], now.Before) || now.Before(b.overflow) && slices.Contains(zone.Domains, ".")
}

func (s *searches) prune(now time.Time) {
	if now.Sub(s.pruned) < time.Second {
		return
	}
	s.pruned = now
	maps.DeleteFunc(s.byCaller, func(_ netip.Addr, b *brokenSearches) bool {
		maps.DeleteFunc(b.until, func(_ uint64, until [searchDomains]time.Time) bool {
			return !slices.ContainsFunc(until[:], now.Before)
		})
		return len(b.until) == 0 && !now.Before(b.overflow)
	})
}
