package resolver

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"k8s.io/utils/lru"
)

const (
	// cacheSize is the maximum number of cached answers.
	cacheSize = 10000
	// maxTTL limits the TTL of an answer.
	maxTTL = time.Hour
	// maxNegativeTTL limits the TTL of a negative answer. RFC 2308 allows hours, but pods must find a new Service soon.
	maxNegativeTTL = 30 * time.Second
	// staleLimit is how long an answer stays in the cache after its TTL has expired (RFC 8767, section 5).
	staleLimit = 24 * time.Hour
	// staleTTL is the TTL that the resolver sends with an expired answer (RFC 8767, section 4).
	staleTTL = 30 * time.Second
	// retryInterval is how long the resolver serves an expired answer after a failed query, before it queries again.
	retryInterval = 5 * time.Second
)

// question is the key of a cached answer.
type question struct {
	name   string
	qtype  uint16
	qclass uint16
	// dnssec and checkingDisabled are the query's DNSSEC flags, DO and CD. They are part of the cache key, because they
	// change a server's answer.
	dnssec, checkingDisabled bool
	// zone is the name of the zone whose servers are asked.
	zone string
}

// cacheEntry is a cached DNS answer. The server's EDNS options (the OPT record) are not stored.
type cacheEntry struct {
	msg     *dns.Msg
	stored  time.Time
	expires time.Time
	// retryAt is the time of the next query after a failure, in Unix nanoseconds.
	retryAt atomic.Int64
}

type cache struct {
	lru *lru.Cache
	now func() time.Time
}

func newCache() *cache { return &cache{lru.New(cacheSize), time.Now} }

// put caches a successful answer or an NXDOMAIN answer. It ignores truncated answers.
func (c *cache) put(q question, m *dns.Msg) {
	if m.Truncated || m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError {
		return
	}
	now := c.now()
	c.lru.Add(q, &cacheEntry{msg: m, stored: now, expires: now.Add(ttl(q, m))})
}

// delayRetry makes the resolver serve the stale answer for the next retryInterval, without a new query.
func (c *cache) delayRetry(q question) {
	if v, ok := c.lru.Get(q); ok {
		v.(*cacheEntry).retryAt.Store(c.now().Add(retryInterval).UnixNano())
	}
}

// ttl returns how long to cache an answer: the lowest TTL of its records.
func ttl(q question, m *dns.Msg) time.Duration {
	limit, records := maxTTL, m.Answer
	if isNegative(q, m) {
		limit = maxNegativeTTL
		// Even a negative answer can have records in its answer section: a CNAME whose target does not exist.
		records = slices.Clone(m.Answer)
		for _, rr := range m.Ns {
			if soa, ok := rr.(*dns.SOA); ok {
				limit = min(limit, time.Duration(soa.Minttl)*time.Second)
				records = append(records, rr)
			}
		}
		if len(records) == 0 {
			return 0 // no SOA record gives a TTL (RFC 2308, section 5)
		}
	}
	for _, rr := range records {
		limit = min(limit, time.Duration(rr.Header().Ttl)*time.Second)
	}
	return limit
}

// isNegative reports whether m says that the name does not exist, or has no record of the requested type.
func isNegative(q question, m *dns.Msg) bool {
	return m.Rcode == dns.RcodeNameError || !slices.ContainsFunc(m.Answer, func(rr dns.RR) bool {
		return q.qtype == dns.TypeANY || rr.Header().Rrtype == q.qtype
	})
}

// get returns a copy of the cached answer, or nil if there is none. It subtracts the answer's age from the TTLs.
//   - stale reports whether the answer has expired. Its TTLs are then staleTTL.
//   - noRetry reports whether the last query failed a moment ago. The caller must then use the expired answer.
func (c *cache) get(q question) (m *dns.Msg, stale, noRetry bool) {
	v, ok := c.lru.Get(q)
	if !ok {
		return nil, false, false
	}
	e := v.(*cacheEntry)
	now := c.now()
	if now.After(e.expires.Add(staleLimit)) {
		c.lru.Remove(q)
		return nil, false, false
	}
	stale = !now.Before(e.expires)
	m = e.msg.Copy()
	age := uint32(now.Sub(e.stored) / time.Second)
	for _, section := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		for _, rr := range section {
			h := rr.Header()
			switch {
			case stale:
				h.Ttl = uint32(staleTTL / time.Second)
			case h.Ttl > age:
				h.Ttl -= age
			default:
				h.Ttl = 0
			}
		}
	}
	return m, stale, stale && now.UnixNano() < e.retryAt.Load()
}
