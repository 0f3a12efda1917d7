package resolver

import (
	"context"
	"fmt"
	"hash/maphash"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/miekg/dns"
	"golang.org/x/time/rate"
)

const (
	// queryTimeout is the timeout of one query. A pod waits 5 seconds for a DNS answer (resolv.conf(5)), which leaves
	// time for three attempts.
	queryTimeout = 1500 * time.Millisecond
	// staleDelay is how long the resolver waits for a server before it returns an expired answer from the cache. RFC
	// 8767 calls this the client response timer.
	staleDelay = 500 * time.Millisecond
	// turnTimeout is how long a query waits for its turn to ask a server. After that, the pod would not get the answer.
	turnTimeout = 4 * time.Second
	// udpSize is the largest UDP answer that needs no fragmentation (RFC 9715).
	udpSize = 1232
)

// Sources of an answer, for metrics.
const (
	FromServer = "server"
	FromCache  = "cache"
	FromStale  = "stale"
	Failed     = "failed"
	// limited is a failure because the caller has its share.
	limited = "limited"
)

// Resolver is a caching DNS forwarder. It is safe for concurrent use.
type Resolver struct {
	count func(zone, source string)
	log   hclog.Logger

	zones   atomic.Pointer[[]Zone]
	cache   *cache
	lookups lookups
	packer  packer
	// queries has the queries that wait for something, and connections those of TCP.
	queries, connections *quota
	cluster              reach
	searches             searches
	stopped              atomic.Bool
	// These limit the log lines about refused names, callers above their share, and failed lookups.
	refusals, excesses, failures rate.Sometimes
}

// New returns a resolver without zones. It cannot answer until you call SetZones. The callback `count` is for metrics:
// it gets the zone and the source of each answer, such as [FromCache].
func New(log hclog.Logger, count func(zone, source string)) *Resolver {
	r := &Resolver{
		count: count, log: log, cache: newCache(), packer: newPacker(),
		queries: newQuota(queriesEach, queriesInAll), connections: newQuota(connectionsEach, connectionsInAll),
		refusals: rate.Sometimes{Interval: time.Minute}, excesses: rate.Sometimes{Interval: time.Minute},
		failures: rate.Sometimes{Interval: time.Second},
		searches: searches{seed: maphash.MakeSeed(), byCaller: map[netip.Addr]*brokenSearches{}},
	}
	r.SetZones(nil)
	r.cluster = reach{
		outage: make(chan struct{}),
		zone: func() *Zone {
			if r.stopped.Load() {
				return nil
			}
			return clusterZone(*r.zones.Load())
		},
		changed: func(reachable bool) {
			if reachable {
				log.Info("asking the cluster's DNS again")
			} else {
				log.Warn("the cluster's DNS is unreachable, answering only from the cache")
			}
		},
	}
	return r
}

// SetZones replaces the zones. For each query, the first zone that contains the name is used.
func (r *Resolver) SetZones(zones []Zone) { r.zones.Store(&zones) }

// Serve starts to listen on the address with UDP and TCP, and stops when ctx ends. It works even if
// the machine does not have the address yet.
func (r *Resolver) Serve(ctx context.Context, address string) error {
	// TCP is first, because only this fails if another resolver has the port.
	conns, err := listenTCP(ctx, address)
	if err != nil {
		return fmt.Errorf("listen for DNS: %w", err)
	}
	if err := r.serveUDP(ctx, address); err != nil {
		_ = conns.Close()
		return fmt.Errorf("listen for DNS: %w", err)
	}
	context.AfterFunc(ctx, func() {
		r.stopped.Store(true)
		_ = conns.Close() // nothing is left to do if that fails
	})
	go r.serveTCP(ctx, conns)
	return nil
}

// ServeDNS answers a query. It implements [dns.Handler].
func (r *Resolver) ServeDNS(w dns.ResponseWriter, m *dns.Msg) {
	_, udp := w.LocalAddr().(*net.UDPAddr)
	reply := make(chan []byte, 1)
	r.handle(context.Background(), newRequest(m, callerAt(w.RemoteAddr()), udp), func(wire []byte) { reply <- wire })
	_, _ = w.Write(<-reply) // the client retries if it gets no answer
}

// callerAt returns the IP address of a UDP or TCP address.
func callerAt(address net.Addr) netip.Addr {
	if a, ok := address.(interface{ AddrPort() netip.AddrPort }); ok {
		return a.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// handle calls send once, which must not block. It does that itself if the answer needs neither a server nor much work,
// or if the caller has its share. Only otherwise does it start a goroutine.
func (r *Resolver) handle(ctx context.Context, req *request, send func([]byte)) {
	switch {
	case req.rejection != dns.RcodeSuccess:
		send(req.fail(req.rejection))
		return
	case req.question == identityQuestion:
		send(req.pack(&dns.Msg{Answer: []dns.RR{dns.Copy(identity)}}))
		return
	}
	q, zones := req.key(), *r.zones.Load()
	zone := findZone(zones, q.name)
	switch {
	case zone == nil:
		send(req.fail(dns.RcodeServerFailure))
		return
	case zone.Refusal != "":
		send(r.refuse(req, zone))
		return
	case r.searches.broken(req.caller, q, zone, r.cache.now()):
		r.count(zone.Name, Failed)
		send(req.fail(dns.RcodeServerFailure, &dns.EDNS0_EDE{
			InfoCode: dns.ExtendedErrorCodeOther, ExtraText: "a query for this name with a search domain has just failed",
		}))
		return
	}
	by := &asker{caller: req.caller}
	a, source := r.lookUp(by, q, zone, zones)
	if large := a != nil && a.isLarge(); by.heldBack || large {
		if t := r.queries.admit(ctx, holder{req.caller, zone.Name}); t != nil {
			go func() {
				defer t.release()
				by := &asker{caller: req.caller, ticket: t}
				a, source := r.lookUp(by, q, zone, zones)
				send(r.reply(req, by, zone, a, source))
				r.lookups.finish(by)
			}()
			return
		}
		if by.heldBack = true; large {
			a = nil
		}
	}
	send(r.reply(req, by, zone, a, source))
}

// refuse answers with the zone's reason as an Extended DNS Error (RFC 8914), which dig prints.
func (r *Resolver) refuse(req *request, zone *Zone) []byte {
	r.refusals.Do(func() { r.log.Warn("refused a DNS query", "name", req.question.Name, "reason", zone.Refusal) })
	r.count(zone.Name, Failed)
	return req.fail(dns.RcodeRefused, &dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeNotSupported, ExtraText: zone.Refusal})
}

// reply returns the message for the result of [Resolver.lookUp], and counts it.
func (r *Resolver) reply(req *request, by *asker, zone *Zone, a *answer, source string) []byte {
	ctx := context.Background()
	if by.ticket != nil {
		ctx = by.ticket.ctx
	}
	if a != nil && (by.ticket == nil || by.ticket.hold(len(a.wire))) {
		if wire, err := r.packer.pack(ctx, req, a); err == nil {
			r.count(zone.Name, source)
			r.searches.note(req.caller, req.key(), zone, false, r.cache.now())
			return wire
		}
	}
	r.searches.note(req.caller, req.key(), zone, true, r.cache.now())
	if !by.heldBack && ctx.Err() == nil {
		r.count(zone.Name, Failed)
		return req.fail(dns.RcodeServerFailure)
	}
	r.logExcess(req.caller, "open queries")
	r.count(zone.Name, limited)
	return req.fail(dns.RcodeServerFailure,
		&dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeOther, ExtraText: "too many open queries from this address"})
}

func (r *Resolver) logExcess(caller netip.Addr, what string) {
	r.excesses.Do(func() { r.log.Warn("a caller is above its share of the name server", "address", caller, "of", what) })
}

// resolve returns an answer and its source. The answer is nil if no server answered and the cache
// has none. lost is nil, or the result of [reach.lost] for the zone's servers.
func (r *Resolver) resolve(by *asker, q question, zone *Zone, lost <-chan struct{}) (*answer, string) {
	q.zone = zone.Name
	cached, noRetry := r.cache.get(q, by.caller)
	switch {
	case noRetry, cached != nil && !cached.stale, isClosed(lost), len(zone.Servers) == 0:
	case by.ticket == nil:
		by.heldBack = true
	default:
		// If the server does not answer within staleDelay, return the expired answer from the cache. But if that answer
		// is negative ("no such name"), keep waiting. The name may exist by now, and a distant server can need longer
		// than staleDelay.
		var timeout <-chan time.Time
		if cached != nil && !cached.negative {
			timeout = time.After(staleDelay)
		}
		if fresh := r.await(by, q, zone, timeout, lost); fresh != nil {
			return &answer{response: fresh}, FromServer
		}
		cached, _ = r.cache.get(q, by.caller) // no ticket counts the first one, so it is not kept during the wait
	}
	switch {
	case cached == nil:
		return nil, Failed
	case cached.stale:
		return cached, FromStale
	}
	return cached, FromCache
}

// await joins or starts the lookup of a question, and returns its result, or nil. After the timeout, the lookup
// continues, because the cache also needs the answer.
func (r *Resolver) await(by *asker, q question, zone *Zone, timeout <-chan time.Time, lost <-chan struct{}) *response {
	key, t := lookupKey{q, fmt.Sprint(zone.Servers)}, by.ticket
	// A lookup exists only once it has its turn. So nobody waits in the line of another caller.
	l := r.lookups.join(key, by, nil)
	if l == nil {
		select {
		case t.turns <- struct{}{}:
		case <-time.After(turnTimeout):
			by.heldBack = true
			return nil
		case <-t.ctx.Done():
			return nil
		case <-timeout:
			return nil
		case <-lost:
			return nil
		}
		started := false
		l = r.lookups.join(key, by, func(l *lookup) {
			started = true
			go func() {
				r.run(l, zone.Servers, lost != nil)
				<-t.turns
			}()
		})
		if !started {
			<-t.turns
		}
	}
	select {
	case <-l.done:
		by.joined = slices.Delete(by.joined, len(by.joined)-1, len(by.joined)) // a ticket counts only one result
		return l.result
	case <-lost:
		r.lookups.leave(l, by) // the turn is free at once
	case <-t.ctx.Done():
	case <-timeout:
	}
	return nil
}

// run asks the servers, and caches the answer. With watched, they are those of [reach].
func (r *Resolver) run(l *lookup, servers []string, watched bool) {
	defer r.lookups.end(l)
	if watched {
		defer time.AfterFunc(probeInterval, r.cluster.check).Stop()
	}
	q := l.key.question
	result, err := query(l.ctx, servers, q, func(bytes int) bool { return r.lookups.reserve(l, bytes) })
	switch {
	case err == nil:
		l.result = result
		r.cache.put(q, result, r.lookups.callers(l))
	case l.ctx.Err() == nil: // otherwise, the error says nothing about the servers
		r.failures.Do(func() { r.log.Debug("DNS query failed", "name", q.name, "zone", q.zone, "error", err) })
		r.cache.delayRetry(q)
	}
}
