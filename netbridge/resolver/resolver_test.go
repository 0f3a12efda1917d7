package resolver

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// server is a DNS server on loopback.
type server struct {
	address string
	queries atomic.Int64
	// down makes the server ignore queries. delay is the time before each answer, a time.Duration.
	down  atomic.Bool
	delay atomic.Int64
}

// listen listens on one port with UDP and TCP. A port that is free for UDP may be in use for TCP.
func listen(t *testing.T) (net.PacketConn, net.Listener) {
	t.Helper()
	for range 20 {
		packets, err := net.ListenPacket("udp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if conns, err := net.Listen("tcp4", packets.LocalAddr().String()); err == nil {
			return packets, conns
		}
		_ = packets.Close() // try another port
	}
	t.Fatal("no port is free for both UDP and TCP")
	return nil, nil
}

func serve(t *testing.T, answer func(q dns.Question, m *dns.Msg)) *server {
	t.Helper()
	packets, conns := listen(t)
	s := &server{address: packets.LocalAddr().String()}
	h := dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
		s.queries.Add(1)
		if s.down.Load() {
			return
		}
		time.Sleep(time.Duration(s.delay.Load()))
		m := new(dns.Msg).SetReply(req)
		answer(req.Question[0], m)
		if opt := req.IsEdns0(); opt != nil {
			m.SetEdns0(1232, opt.Do())
		}
		if _, udp := w.LocalAddr().(*net.UDPAddr); udp {
			m.Truncate(1232)
		}
		_ = w.WriteMsg(m) // the test fails without an answer
	})
	var running sync.WaitGroup
	for _, srv := range []*dns.Server{{PacketConn: packets, Handler: h}, {Listener: conns, Handler: h}} {
		running.Add(1)
		srv.NotifyStartedFunc = running.Done
		go func() { _ = srv.ActivateAndServe() }()
		t.Cleanup(func() { _ = srv.Shutdown() })
	}
	running.Wait()
	return s
}

func rr(t *testing.T, text string, args ...any) dns.RR {
	t.Helper()
	r, err := dns.NewRR(fmt.Sprintf(text, args...))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// testbed is a resolver with two servers.
type testbed struct {
	t               *testing.T
	r               *Resolver
	address         string
	cluster, others *server
	mu              sync.Mutex
	counted         map[string]int
	clock           atomic.Int64
}

func newTestbed(t *testing.T) *testbed {
	b := &testbed{t: t, counted: map[string]int{}}
	b.cluster = serve(t, func(q dns.Question, m *dns.Msg) {
		switch {
		case q.Name == "web.shop.svc.cluster.local." && q.Qtype == dns.TypeA:
			m.Answer = []dns.RR{rr(t, "%s 5 A 10.96.0.20", q.Name)}
		case q.Name == "many.shop.svc.cluster.local.":
			for i := range 200 {
				m.Answer = append(m.Answer, rr(t, "%s 30 A 10.77.0.%d", q.Name, i))
			}
		case q.Qtype == dns.TypePTR:
			m.Answer = []dns.RR{rr(t, "%s 5 PTR pod.cluster.local.", q.Name)}
		default:
			m.Rcode = dns.RcodeNameError
			m.Ns = []dns.RR{rr(t, "cluster.local. 30 SOA ns.cluster.local. h.cluster.local. 1 7200 1800 86400 10")}
		}
	})
	b.others = serve(t, func(q dns.Question, m *dns.Msg) { m.Answer = []dns.RR{rr(t, "%s 60 A 192.0.2.1", q.Name)} })
	b.r = New(hclog.NewNullLogger(), func(zone, source string) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.counted[zone+" "+source]++
	})
	b.clock.Store(time.Now().UnixNano())
	b.r.cache.now = func() time.Time { return time.Unix(0, b.clock.Load()) }
	b.r.SetZones([]Zone{
		{Name: "cluster", Domains: []string{"cluster.local."},
			Ranges: []netip.Prefix{netip.MustParsePrefix("10.77.0.0/16")}, Servers: []string{b.cluster.address}},
		{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}},
	})
	packets, conns := listen(t)
	b.address = packets.LocalAddr().String()
	_, _ = packets.Close(), conns.Close() // the resolver needs the port
	if err := b.r.Serve(t.Context(), b.address); err != nil {
		t.Fatal(err)
	}
	return b
}

// advance moves the clock of the cache.
func (b *testbed) advance(d time.Duration) { b.clock.Add(int64(d)) }

// try returns nil if there is no answer within 5 seconds, which is how long a pod waits.
func (b *testbed) try(name string, qtype uint16, change func(*dns.Msg, *dns.Client)) *dns.Msg {
	m := new(dns.Msg).SetQuestion(name, qtype)
	c := &dns.Client{Timeout: 5 * time.Second}
	if change != nil {
		change(m, c)
	}
	answer, _, err := c.Exchange(m, b.address)
	if err != nil {
		return nil
	}
	return answer
}

func (b *testbed) ask(name string, qtype uint16) *dns.Msg {
	b.t.Helper()
	m := b.try(name, qtype, nil)
	if m == nil {
		b.t.Fatalf("no answer for %s", name)
	}
	return m
}

func (b *testbed) expect(what string, n int) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.counted[what] != n {
		b.t.Errorf("%s: %d, want %d of %v", what, b.counted[what], n, b.counted)
	}
}

func TestEachZoneHasItsServers(t *testing.T) {
	b := newTestbed(t)
	if m := b.ask("Web.Shop.svc.cluster.LOCAL.", dns.TypeA); len(m.Answer) != 1 ||
		!strings.Contains(m.Answer[0].String(), "10.96.0.20") || m.Question[0].Name != "Web.Shop.svc.cluster.LOCAL." {
		t.Error(m)
	}
	if m := b.ask("4.3.77.10.in-addr.arpa.", dns.TypePTR); len(m.Answer) != 1 ||
		!strings.Contains(m.Answer[0].String(), "pod.cluster.local.") {
		t.Error(m)
	}
	for _, name := range []string{"example.com.", "notcluster.local.", "4.3.78.10.in-addr.arpa."} {
		if m := b.ask(name, dns.TypeA); len(m.Answer) != 1 || !strings.Contains(m.Answer[0].String(), "192.0.2.1") {
			t.Error(m)
		}
	}
	b.expect("cluster server", 2)
	b.expect("upstream server", 3)
}

func TestAnswersAreKeptForTheirTime(t *testing.T) {
	b := newTestbed(t)
	b.ask("web.shop.svc.cluster.local.", dns.TypeA)
	b.advance(3 * time.Second)
	if m := b.ask("web.shop.svc.cluster.local.", dns.TypeA); m.Answer[0].Header().Ttl != 2 {
		t.Error(m)
	}
	if n := b.cluster.queries.Load(); n != 1 {
		t.Errorf("the server got %d queries", n)
	}
	b.advance(2 * time.Second)
	b.ask("web.shop.svc.cluster.local.", dns.TypeA)
	if n := b.cluster.queries.Load(); n != 2 {
		t.Errorf("the server got %d queries", n)
	}
	// A negative answer, which the search list often causes, is cached for the TTL of the SOA
	// record.
	for range 3 {
		if m := b.ask("example.com.shop.svc.cluster.local.", dns.TypeA); m.Rcode != dns.RcodeNameError {
			t.Error(m)
		}
	}
	b.expect("cluster cache", 3)
	b.advance(11 * time.Second)
	b.ask("example.com.shop.svc.cluster.local.", dns.TypeA)
	b.expect("cluster server", 4)
}

// A CNAME record without a target is cached only as long as a negative answer, because the target
// may be created.
func TestAnAliasOfWhatIsNotThere(t *testing.T) {
	b := newTestbed(t)
	var created atomic.Bool
	b.cluster = serve(t, func(q dns.Question, m *dns.Msg) {
		m.Answer = []dns.RR{rr(t, "%s 3600 CNAME db.cluster.local.", q.Name)}
		switch {
		case !created.Load():
			m.Rcode = dns.RcodeNameError
			m.Ns = []dns.RR{rr(t, "cluster.local. 3600 SOA ns.cluster.local. h.cluster.local. 1 7200 1800 86400 3600")}
		case q.Qtype == dns.TypeA:
			m.Answer = append(m.Answer, rr(t, "db.cluster.local. 3600 A 10.96.0.21"))
		}
	})
	b.r.SetZones([]Zone{{Name: "cluster", Domains: []string{"."}, Servers: []string{b.cluster.address}}})
	if m := b.ask("alias.cluster.local.", dns.TypeA); m.Rcode != dns.RcodeNameError {
		t.Error(m)
	}
	created.Store(true)
	b.advance(maxNegativeTTL + time.Second)
	if m := b.ask("alias.cluster.local.", dns.TypeA); m.Rcode != dns.RcodeSuccess || len(m.Answer) != 2 {
		t.Errorf("the target of the alias was created half a minute ago: %v", m)
	}
	b.advance(maxNegativeTTL + time.Second)
	b.ask("alias.cluster.local.", dns.TypeA)
	b.expect("cluster cache", 1) // the positive answer has a longer TTL
	// If the target has no record of the type, the answer is also negative.
	for range 2 {
		b.ask("alias.cluster.local.", dns.TypeAAAA)
		b.advance(maxNegativeTTL + time.Second)
	}
	b.expect("cluster cache", 1)
}

// If the stale answer is negative, the resolver waits for a slow server.
func TestWhatWasMadeSinceIsWaitedFor(t *testing.T) {
	b := newTestbed(t)
	var created atomic.Bool
	b.others = serve(t, func(q dns.Question, m *dns.Msg) {
		if created.Load() {
			m.Answer = []dns.RR{rr(t, "%s 60 A 192.0.2.9", q.Name)}
			return
		}
		m.Rcode = dns.RcodeNameError
		m.Ns = []dns.RR{rr(t, "com. 30 SOA ns.com. h.com. 1 7200 1800 86400 30")}
	})
	b.r.SetZones([]Zone{{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}}})
	if m := b.ask("new.example.com.", dns.TypeA); m.Rcode != dns.RcodeNameError {
		t.Error(m)
	}
	created.Store(true)
	b.advance(time.Minute)
	b.others.delay.Store(int64(staleDelay + staleDelay/2))
	if m := b.ask("new.example.com.", dns.TypeA); m.Rcode != dns.RcodeSuccess || len(m.Answer) != 1 {
		t.Errorf("got the stale negative answer: %v", m)
	}
	b.others.down.Store(true)
	b.advance(2 * time.Minute)
	if m := b.ask("new.example.com.", dns.TypeA); len(m.Answer) != 1 || m.Answer[0].Header().Ttl != 30 {
		t.Errorf("no stale answer although no server answers: %v", m)
	}
}

// If a server is down, pods get stale answers, and soon without a delay.
func TestOldAnswersWhenNobodyAnswers(t *testing.T) {
	b := newTestbed(t)
	b.ask("web.shop.svc.cluster.local.", dns.TypeA)
	b.advance(time.Minute)
	b.cluster.down.Store(true)
	start := time.Now()
	m := b.ask("web.shop.svc.cluster.local.", dns.TypeA)
	if len(m.Answer) != 1 || m.Answer[0].Header().Ttl != 30 {
		t.Error(m)
	}
	waited := time.Since(start)
	if waited < staleDelay {
		t.Errorf("got the stale answer after only %s", waited)
	}
	speed.AtMost(t, "the stale answer", waited, staleDelay+time.Second)
	b.expect("cluster stale", 1)
	// After the query has failed, the next ones do not wait.
	limit := time.Now().Add(10 * time.Second)
	for took := time.Hour; took > 100*time.Millisecond; {
		if time.Now().After(limit) {
			t.Fatal("every query waits for a server that is down")
		}
		start = time.Now()
		b.ask("web.shop.svc.cluster.local.", dns.TypeA)
		took = time.Since(start)
	}
	if m := b.ask("new.shop.svc.cluster.local.", dns.TypeA); m.Rcode != dns.RcodeServerFailure {
		t.Error(m)
	}
	b.expect("cluster failed", 1)
	b.cluster.down.Store(false)
	b.advance(retryInterval + time.Second)
	if m := b.ask("web.shop.svc.cluster.local.", dns.TypeA); m.Answer[0].Header().Ttl != 5 {
		t.Error(m)
	}
	b.advance(staleLimit + time.Minute)
	b.cluster.down.Store(true)
	if m := b.ask("web.shop.svc.cluster.local.", dns.TypeA); m.Rcode != dns.RcodeServerFailure {
		t.Error("got an answer that is more than a day old", m)
	}
}

// If a server fails or does not answer, the resolver asks the next one.
func TestAnotherServer(t *testing.T) {
	b := newTestbed(t)
	broken := serve(t, func(_ dns.Question, m *dns.Msg) { m.Rcode = dns.RcodeServerFailure })
	silent := serve(t, func(dns.Question, *dns.Msg) {})
	silent.down.Store(true)
	b.r.SetZones([]Zone{{Name: "upstream", Domains: []string{"."},
		Servers: []string{broken.address, silent.address, b.others.address}}})
	if m := b.ask("example.com.", dns.TypeA); len(m.Answer) != 1 {
		t.Error(m)
	}
}

func TestManyWhoAskAtOnceCostOneQuestion(t *testing.T) {
	b := newTestbed(t)
	b.others.delay.Store(int64(300 * time.Millisecond))
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			if m := b.try("example.com.", dns.TypeA, nil); m == nil || len(m.Answer) != 1 {
				t.Error(m)
			}
		})
	}
	all.Wait()
	if n := b.others.queries.Load(); n != 1 {
		t.Errorf("the server got %d queries", n)
	}
}

// A long answer is complete with TCP, and truncated with UDP. Only clients that use EDNS get an OPT
// record.
func TestLongAnswers(t *testing.T) {
	b := newTestbed(t)
	const name = "many.shop.svc.cluster.local."
	m := b.ask(name, dns.TypeA)
	m.Compress = true
	if !m.Truncated || m.IsEdns0() != nil || m.Len() > dns.MinMsgSize {
		t.Errorf("%d bytes, truncated %v", m.Len(), m.Truncated)
	}
	if m := b.try(name, dns.TypeA, func(m *dns.Msg, c *dns.Client) { m.SetEdns0(4096, false) }); m == nil ||
		!m.Truncated || m.IsEdns0() == nil {
		t.Error(m)
	}
	if m := b.try(name, dns.TypeA, func(_ *dns.Msg, c *dns.Client) { c.Net = "tcp" }); m == nil || m.Truncated ||
		len(m.Answer) != 200 {
		t.Error(m)
	}
}

func TestWhatIsNotAnswered(t *testing.T) {
	b := newTestbed(t)
	if m := b.ask("cluster.local.", dns.TypeAXFR); m.Rcode != dns.RcodeRefused {
		t.Error(m)
	}
	notify := func(m *dns.Msg, _ *dns.Client) { m.Opcode = dns.OpcodeNotify }
	if m := b.try("example.com.", dns.TypeA, notify); m == nil || m.Rcode == dns.RcodeSuccess {
		t.Error(m)
	}
	b.r.SetZones(nil)
	if m := b.ask("example.com.", dns.TypeA); m.Rcode != dns.RcodeServerFailure {
		t.Error(m)
	}
}

// Each address comes first in some answers from the cache, and an alias stays before them.
func TestAddressesTakeTurns(t *testing.T) {
	b := newTestbed(t)
	pool := serve(t, func(q dns.Question, m *dns.Msg) {
		m.Answer = []dns.RR{rr(t, "%s 30 CNAME pool.", q.Name)}
		for i := range 3 {
			text := map[uint16]string{dns.TypeA: "A 192.0.2.", dns.TypeAAAA: "AAAA 2001:db8::"}[q.Qtype]
			m.Answer = append(m.Answer, rr(t, "pool. 30 %s%d", text, i))
		}
	})
	b.r.SetZones([]Zone{{Name: "upstream", Domains: []string{"."}, Servers: []string{pool.address}}})
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		firsts := map[string]int{}
		for range 100 {
			got := dns.Dedup(b.ask("alias.", qtype).Answer, nil)
			if len(got) != 4 || got[0].Header().Rrtype != dns.TypeCNAME {
				t.Fatalf("got %v, want the alias and three addresses", got)
			}
			firsts[got[1].String()]++
		}
		if len(firsts) != 3 {
			t.Errorf("the first addresses are %v, want all three", firsts)
		}
	}
}
