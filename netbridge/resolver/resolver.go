package resolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/miekg/dns"
	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

const (
	// queryTimeout is the timeout of one query. A pod waits 5 seconds for a DNS answer (resolv.conf(5)), which leaves
	// time for three attempts.
	queryTimeout = 1500 * time.Millisecond
	// staleDelay is how long the resolver waits for a server before it returns an expired answer from the cache. RFC
	// 8767 calls this the client response timer.
	staleDelay = 500 * time.Millisecond
	// udpSize is the largest UDP answer that needs no fragmentation (RFC 9715).
	udpSize = 1232
)

// Sources of an answer, for metrics.
const (
	FromServer = "server"
	FromCache  = "cache"
	FromStale  = "stale"
	Failed     = "failed"
)

// Resolver is a caching DNS forwarder. It is safe for concurrent use.
type Resolver struct {
	count func(zone, source string)
	log   hclog.Logger

	zones   atomic.Pointer[[]Zone]
	cache   *cache
	queries singleflight.Group
	cluster reach
	stopped atomic.Bool
	// refusals limits the log lines about refused names.
	refusals rate.Sometimes
}

// New returns a resolver without zones. It cannot answer until you call SetZones. The callback `count` is for metrics:
// it gets the zone and the source of each answer, such as [FromCache].
func New(log hclog.Logger, count func(zone, source string)) *Resolver {
	r := &Resolver{count: count, log: log, cache: newCache(), refusals: rate.Sometimes{Interval: time.Minute}}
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
				log.Warn("the cluster's DNS is unreachable, asking this machine's servers for outside names")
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
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1)
		})
		return cmp.Or(controlErr, err)
	}}
	packets, err := lc.ListenPacket(ctx, "udp4", address)
	if err != nil {
		return fmt.Errorf("listen for DNS: %w", err)
	}
	conns, err := lc.Listen(ctx, "tcp4", address)
	if err != nil {
		_ = packets.Close()
		return fmt.Errorf("listen for DNS: %w", err)
	}
	context.AfterFunc(ctx, func() { r.stopped.Store(true) })
	for _, s := range []*dns.Server{{PacketConn: packets}, {Listener: conns}} {
		s.Handler = r
		context.AfterFunc(ctx, func() { _ = s.Shutdown() }) // fails if the server has already stopped
		go func() {
			if err := s.ActivateAndServe(); err != nil && ctx.Err() == nil {
				r.log.Error("DNS server stopped", "error", err)
			}
		}()
	}
	return nil
}

// ServeDNS answers a query. It implements [dns.Handler].
func (r *Resolver) ServeDNS(w dns.ResponseWriter, req *dns.Msg) {
	if len(req.Question) != 1 || req.Opcode != dns.OpcodeQuery {
		reply(w, req, new(dns.Msg).SetRcode(req, dns.RcodeNotImplemented))
		return
	}
	switch req.Question[0].Qtype {
	case dns.TypeAXFR, dns.TypeIXFR:
		reply(w, req, new(dns.Msg).SetRcode(req, dns.RcodeRefused))
		return
	}
	if req.Question[0] == identityQuestion {
		reply(w, req, &dns.Msg{Answer: []dns.RR{dns.Copy(identity)}})
		return
	}
	zones := *r.zones.Load()
	zone := findZone(zones, dns.CanonicalName(req.Question[0].Name))
	if zone != nil && zone.Refusal != "" {
		r.refuse(w, req, zone)
		return
	}
	if zone == nil {
		reply(w, req, new(dns.Msg).SetRcode(req, dns.RcodeServerFailure))
		return
	}
	m, source := r.lookUp(questionOf(req), zone, zones)
	if m == nil {
		m, source = new(dns.Msg).SetRcode(req, dns.RcodeServerFailure), Failed
	}
	r.count(zone.Name, source)
	reply(w, req, m)
}

// refuse answers with the zone's reason as an Extended DNS Error (RFC 8914), which dig prints.
func (r *Resolver) refuse(w dns.ResponseWriter, req *dns.Msg, zone *Zone) {
	r.refusals.Do(func() { r.log.Warn("refused a DNS query", "name", req.Question[0].Name, "reason", zone.Refusal) })
	r.count(zone.Name, Failed)
	reply(w, req, new(dns.Msg).SetRcode(req, dns.RcodeRefused),
		&dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeNotSupported, ExtraText: zone.Refusal})
}

// reply sends m, a new or cached answer, as the answer to req. A client with EDNS also gets the options.
func reply(w dns.ResponseWriter, req, m *dns.Msg, options ...dns.EDNS0) {
	m.Id, m.Response, m.RecursionDesired, m.RecursionAvailable = req.Id, true, req.RecursionDesired, true
	m.Question = req.Question // keep the client's upper and lower case
	size := dns.MinMsgSize
	if opt := req.IsEdns0(); opt != nil {
		m.SetEdns0(udpSize, opt.Do()).IsEdns0().Option = options
		size = max(size, min(int(opt.UDPSize()), udpSize))
	}
	if _, udp := w.LocalAddr().(*net.UDPAddr); !udp {
		size = dns.MaxMsgSize
	}
	shuffle(m.Answer)
	shuffle(m.Extra)
	m.Truncate(size)
	_ = w.WriteMsg(m) // the client retries if it gets no answer
}

// shuffle gives the addresses and mail servers of each name a random order, like CoreDNS's plugin loadbalance. Most
// programs use the first address, so a cached order would send all of them to one pod. Other records keep their place.
func shuffle(records []dns.RR) {
	first := 0 // of the records with the current name and type
	for i, rr := range records {
		h, set := rr.Header(), records[first].Header()
		if h.Rrtype != set.Rrtype || h.Name != set.Name {
			first = i
		}
		if h.Rrtype == dns.TypeA || h.Rrtype == dns.TypeAAAA || h.Rrtype == dns.TypeMX {
			other := first + rand.IntN(i-first+1)
			records[i], records[other] = records[other], rr
		}
	}
}

func questionOf(req *dns.Msg) question {
	first := req.Question[0]
	q := question{name: dns.CanonicalName(first.Name), qtype: first.Qtype, qclass: first.Qclass,
		checkingDisabled: req.CheckingDisabled}
	if opt := req.IsEdns0(); opt != nil {
		q.dnssec = opt.Do()
	}
	return q
}

// resolve returns an answer and its source. The answer is nil if no server answered and the cache
// has none. lost is nil, or the result of [reach.lost] for the zone's servers.
func (r *Resolver) resolve(q question, zone *Zone, lost <-chan struct{}) (*dns.Msg, string) {
	q.zone = zone.Name
	cached, stale, noRetry := r.cache.get(q)
	switch {
	case noRetry:
		return cached, FromStale
	case cached != nil && !stale:
		return cached, FromCache
	case cached != nil && isClosed(lost):
		return cached, FromStale
	case isClosed(lost), len(zone.Servers) == 0:
		return nil, Failed
	}
	// Run the query in the background. It continues after this call has returned, because other callers and the cache
	// also need the answer.
	result := r.queries.DoChan(fmt.Sprint(zone.Servers, q), func() (any, error) {
		if lost != nil {
			defer time.AfterFunc(probeInterval, r.cluster.check).Stop()
		}
		m, err := query(zone.Servers, q)
		if err != nil {
			r.cache.delayRetry(q)
			if lost != nil {
				r.cluster.check()
			}
			return nil, err
		}
		r.cache.put(q, m)
		return m, nil
	})
	// If the server does not answer within staleDelay, return the expired answer from the cache. But if that answer is
	// negative ("no such name"), keep waiting. The name may exist by now, and a distant server can need longer than
	// staleDelay.
	var timeout <-chan time.Time
	if cached != nil && !isNegative(q, cached) {
		timer := time.NewTimer(staleDelay)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case res := <-result:
		if res.Err == nil {
			return res.Val.(*dns.Msg).Copy(), FromServer
		}
		r.log.Debug("DNS query failed", "name", q.name, "zone", zone.Name, "error", res.Err)
	case <-timeout:
	case <-lost:
	}
	if cached != nil {
		return cached, FromStale
	}
	return nil, Failed
}

// query asks up to three DNS servers in order, and returns the first answer. With fewer than three servers, it asks the
// first server a second time, because a packet may have been lost.
func query(servers []string, q question) (*dns.Msg, error) {
	m := &dns.Msg{Question: []dns.Question{{Name: q.name, Qtype: q.qtype, Qclass: q.qclass}}}
	m.RecursionDesired, m.CheckingDisabled = true, q.checkingDisabled
	m.SetEdns0(udpSize, q.dnssec)
	var errs []error
	attempts := slices.Concat(servers, servers)
	for _, server := range attempts[:min(len(attempts), 3)] {
		answer, err := exchange(m, server)
		if err == nil {
			return answer, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", server, err))
	}
	return nil, errors.Join(errs...)
}

// exchange sends the query with UDP, and again with TCP if the answer is truncated. If the server
// reports a failure, exchange returns an error, so that another server or a stale answer is used.
func exchange(m *dns.Msg, server string) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	m = m.Copy()
	m.Id = dns.Id()
	answer, _, err := (&dns.Client{UDPSize: udpSize, Timeout: queryTimeout}).ExchangeContext(ctx, m, server)
	if err == nil && answer.Truncated {
		answer, _, err = (&dns.Client{Net: "tcp", Timeout: queryTimeout}).ExchangeContext(ctx, m, server)
	}
	if err != nil {
		return nil, err
	}
	switch answer.Rcode {
	case dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeNotImplemented:
		return nil, fmt.Errorf("the server returned %s", dns.RcodeToString[answer.Rcode])
	}
	answer.Extra = slices.DeleteFunc(answer.Extra, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeOPT })
	return answer, nil
}
