package resolver

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/miekg/dns"
)

// floodBed has one server for outside names. The first label of a name selects what that does.
type floodBed struct {
	*testbed
	// letGo makes the server answer names that start with "held". Until then, it is silent.
	letGo func()
}

func newFloodBed(t *testing.T) *floodBed {
	held := make(chan struct{})
	b := &floodBed{testbed: newTestbed(t), letGo: sync.OnceFunc(func() { close(held) })}
	b.others = serve(t, func(q dns.Question, m *dns.Msg) {
		if strings.HasPrefix(q.Name, "held") {
			<-held
		}
		if addressesOf(m, 1); strings.HasPrefix(q.Name, "large") {
			addressesOf(m, 3000)
		}
	})
	t.Cleanup(b.letGo)
	b.r.SetZones([]Zone{
		{Name: "cluster", Domains: []string{"cluster.local."}, Servers: []string{b.cluster.address}},
		{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}},
	})
	return b
}

// addressesOf adds so many addresses to an answer.
func addressesOf(m *dns.Msg, n int) *dns.Msg {
	header := dns.RR_Header{Name: m.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 5}
	for i := range n {
		m.Answer = append(m.Answer, &dns.A{Hdr: header, A: net.IP{192, 0, byte(i >> 8), byte(i)}})
	}
	m.Compress = true
	return m
}

// podNumber returns an address on the loopback device.
func podNumber(n int) netip.Addr { return netip.AddrFrom4([4]byte{127, 1, byte(n >> 8), byte(n)}) }

const theNeighbour = 60000

func packedQuery(name string) []byte {
	wire, _ := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack() // without one, the test gets no answer
	return wire
}

// post hands a query to the resolver without a socket, so none is lost.
func (b *floodBed) post(pod int, name string) <-chan []byte {
	reply := make(chan []byte, 1)
	b.r.handle(b.t.Context(), parseRequest(packedQuery(name), podNumber(pod), true), func(wire []byte) { reply <- wire })
	return reply
}

func (b *floodBed) postMany(pod, n int, prefix string) (replies []<-chan []byte) {
	for i := range n {
		replies = append(replies, b.post(pod, fmt.Sprintf("%s%d.pod%d.example.", prefix, i, pod)))
	}
	return replies
}

func (b *floodBed) wantAddress(reply <-chan []byte) {
	b.t.Helper()
	if h := headerOf(<-reply); h.Ancount == 0 {
		b.t.Fatalf("got %s without an address", dns.RcodeToString[int(h.Bits&maskRcode)])
	}
}

func (b *floodBed) dial(pod int, network string) *dns.Conn {
	b.t.Helper()
	var local net.Addr = &net.UDPAddr{IP: podNumber(pod).AsSlice()}
	if network == "tcp" {
		local = &net.TCPAddr{IP: podNumber(pod).AsSlice()}
	}
	c, err := (&net.Dialer{LocalAddr: local}).Dial(network, b.address)
	if err != nil {
		c, _ = net.Pipe() // the resolver was faster with its reset
		_ = c.Close()
	}
	b.t.Cleanup(func() { _ = c.Close() })
	return &dns.Conn{Conn: c}
}

func (b *floodBed) wantAddressOn(c *dns.Conn, name string) {
	b.t.Helper()
	m, _, err := (&dns.Client{Timeout: time.Minute}).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), c)
	if err != nil || len(m.Answer) == 0 {
		b.t.Fatalf("%s: got %v and the error %v", name, m, err)
	}
}

func (b *floodBed) until(what string, done func() bool) {
	b.t.Helper()
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatal("still not true:", what)
		}
	}
}

func (b *floodBed) runningLookups() int {
	b.r.lookups.mu.Lock()
	defer b.r.lookups.mu.Unlock()
	return len(b.r.lookups.running)
}

// usage returns the bytes in a quota, in tickets, and the number of holders.
func (q *quota) usage() (tickets, holders int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes / ticketBytes, len(q.tickets.accounts)
}

type logLines struct{ atomic.Int64 }

func (n *logLines) Write(line []byte) (int, error) { n.Add(1); return len(line), nil }

func TestAFloodGetsOnlyItsShare(t *testing.T) {
	b, lines := newFloodBed(t), new(logLines)
	b.r.log = hclog.New(&hclog.LoggerOptions{Output: lines, Level: hclog.Debug})
	b.wantAddress(b.post(1, "known.example."))
	b.until("no query is open", func() bool { n, _ := b.r.queries.usage(); return n == 0 })
	b.advance(time.Minute)
	before := runtime.NumGoroutine()
	b.postMany(1, 3000, "held")
	b.until("the flood has its turns", func() bool { return b.runningLookups() >= lookupsEach })
	// The server in this process has one more for each lookup.
	if n, lookups := runtime.NumGoroutine()-before, b.runningLookups(); n > 2*queriesEach || lookups > lookupsEach {
		t.Errorf("the flood has %d goroutines and %d lookups", n, lookups)
	}
	b.expect("upstream limited", 3000-queriesEach)
	if n := lines.Load(); n == 0 || n > 10 {
		t.Errorf("the log has %d lines", n)
	}
	// The flood still has the cache, and the other zones.
	b.wantAddress(b.post(1, "known.example."))
	b.wantAddress(b.post(1, "web.shop.svc.cluster.local."))
	b.wantAddress(b.post(theNeighbour, "new.example."))

	b.letGo()
	b.until("nothing is left", func() bool { _, n := b.r.queries.usage(); return n+b.runningLookups() == 0 })
}

func TestFloodsTogetherGiveWay(t *testing.T) {
	b := newFloodBed(t)
	b.others.down.Store(true)
	for pod := range 2 * queriesInAll / lookupsEach {
		b.postMany(pod, lookupsEach, "held")
	}
	if n, _ := b.r.queries.usage(); n > queriesInAll {
		t.Errorf("%d queries are open", n)
	}
	// A pod asks for several names at once.
	var replies []<-chan []byte
	for i := range 20 {
		replies = append(replies, b.post(theNeighbour, fmt.Sprintf("many.shop%d.svc.cluster.local.", i)))
	}
	for _, reply := range replies {
		if h := headerOf(<-reply); h.Bits&maskRcode != dns.RcodeNameError {
			t.Fatalf("got the code %d", h.Bits&maskRcode)
		}
	}
}

func TestNobodyWaitsInTheLineOfAFlood(t *testing.T) {
	b := newFloodBed(t)
	b.postMany(1, 3*lookupsEach, "held")
	b.until("the flood has its turns", func() bool { return b.runningLookups() >= lookupsEach })
	own := b.post(1, "popular.example.")
	b.wantAddress(b.post(theNeighbour, "popular.example."))
	if len(own) > 0 && headerOf(<-own).Bits&maskRcode != dns.RcodeSuccess {
		t.Error("the neighbour has waited until the flood gave up")
	}
}

func TestASharedLookupOutlastsItsStarter(t *testing.T) {
	b := newFloodBed(t)
	b.r.queries.total = 3 * ticketBytes
	const name = "held.example."
	askers := func() (n int) {
		b.r.lookups.mu.Lock()
		defer b.r.lookups.mu.Unlock()
		for key, l := range b.r.lookups.running {
			if key.question.name == name {
				n = len(l.askers)
			}
		}
		return n
	}
	starter := b.post(1, name)
	b.until("the lookup runs", func() bool { return askers() == 1 })
	neighbour := b.post(theNeighbour, name)
	b.until("the neighbour has joined", func() bool { return askers() == 2 })
	b.post(1, "held.too.")
	b.post(2, "held.too.")
	if h := headerOf(<-starter); h.Bits&maskRcode != dns.RcodeServerFailure {
		t.Fatal("the starter has kept its ticket")
	}
	b.until("the starter has left", func() bool { return askers() == 1 })
	b.letGo()
	b.wantAddress(neighbour)
}

func TestALookupEndsWithItsLastQuery(t *testing.T) {
	b := newFloodBed(t)
	b.r.queries.total = ticketBytes
	b.post(1, "held.example.")
	var l *lookup
	b.until("the lookup runs", func() bool {
		b.r.lookups.mu.Lock()
		defer b.r.lookups.mu.Unlock()
		for _, running := range b.r.lookups.running {
			l = running
		}
		return l != nil && b.others.queries.Load() > 0
	})
	b.wantAddress(b.post(theNeighbour, "new.example."))
	before := b.others.queries.Load()
	if <-l.done; b.others.queries.Load() > before {
		t.Error("the lookup has made another attempt")
	}
}

// A query that has got a stale answer counts until its lookup ends.
func TestRefreshesCount(t *testing.T) {
	t.Parallel() // it waits for staleDelay
	b := newFloodBed(t)
	b.r.queries.each = 10 * ticketBytes
	for i := range 10 {
		b.wantAddress(b.post(2, fmt.Sprintf("first%d.pod1.example.", i)))
		b.wantAddress(b.post(3, fmt.Sprintf("second%d.pod1.example.", i)))
	}
	b.until("no query is open", func() bool { n, _ := b.r.queries.usage(); return n == 0 })
	b.advance(time.Minute)
	b.others.down.Store(true)
	for _, prefix := range []string{"first", "second"} {
		for _, reply := range b.postMany(1, 10, prefix) {
			b.wantAddress(reply)
		}
	}
	if n := b.runningLookups(); n > 10 {
		t.Errorf("%d lookups run", n)
	}
}

func TestABusyPodGetsAllAnswers(t *testing.T) {
	b := newFloodBed(t)
	replies := b.postMany(1, 500, "held")
	b.letGo()
	for _, reply := range replies {
		b.wantAddress(reply)
	}
	var conns []*dns.Conn
	for range 200 {
		conns = append(conns, b.dial(1, "tcp"))
		b.wantAddressOn(conns[len(conns)-1], "busy.example.")
	}
	const pipelined = 1000
	c := conns[len(conns)-1]
	go func() { _, _ = c.Conn.Write(bytes.Repeat(framedQuery("busy.example."), pipelined)) }()
	for i := range pipelined {
		if m, err := c.ReadMsg(); err != nil || len(m.Answer) != 1 {
			t.Fatalf("answer %d: got %v and the error %v", i, m, err)
		}
	}
	b.wantAddressOn(c, "large.example.")
}

// The cluster's server ignores everybody while it has too many open queries.
func TestAFloodDoesNotMakeTheClusterUnreachable(t *testing.T) {
	t.Parallel() // it waits for probeInterval
	b := newFloodBed(t)
	var open, probes atomic.Int64
	var cluster atomic.Pointer[server]
	cluster.Store(serve(t, func(q dns.Question, m *dns.Msg) {
		if q.Qtype == dns.TypeSOA {
			probes.Add(1)
		} else if strings.HasPrefix(q.Name, "held") {
			cluster.Load().down.Store(open.Add(1) > 3*lookupsEach)
			<-t.Context().Done()
		}
		addressesOf(m, 1)
	}))
	b.r.SetZones([]Zone{
		{Name: "cluster", Domains: []string{"cluster.local."}, Servers: []string{cluster.Load().address}, AllNames: true},
		{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}},
	})
	lost := b.r.cluster.lost()
	b.postMany(1, 3000, "held")
	b.until("a probe has a result", func() bool { return probes.Load() > 0 || isClosed(lost) })
	b.wantAddress(b.post(theNeighbour, "new.example."))
	if isClosed(lost) || b.others.queries.Load() > 0 {
		t.Error("the cluster counts as unreachable")
	}
}

// The server announces large answers, and sends none.
func TestLargeAnswersCountBeforeTheyAreRead(t *testing.T) {
	b := newFloodBed(t)
	const room = 10
	b.r.queries.total = room * (ticketBytes + dns.MaxMsgSize)
	packets, conns := listen(t)
	h := dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
		m := new(dns.Msg).SetReply(req)
		m.Truncated = true
		_ = w.WriteMsg(m) // the test fails without it
	})
	go func() { _ = dns.ActivateAndServe(nil, packets, h) }()
	go func() {
		for c, err := conns.Accept(); err == nil; c, err = conns.Accept() {
			defer c.Close()
			_, _ = c.Write([]byte{0xff, 0xff})
		}
	}()
	defer packets.Close()
	defer conns.Close()
	b.r.SetZones([]Zone{{Name: "upstream", Domains: []string{"."}, Servers: []string{packets.LocalAddr().String()}}})
	b.postMany(1, 4*room, "n")
	b.until("the queries without room have ended", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.counted["upstream limited"]+b.counted["upstream failed"] >= 3*room
	})
	b.expect("upstream failed", 0)
}

// The flood's socket is full, because its reader is held up in the callback for metrics.
func TestAFullSocketDropsOnlyItsOwnQueries(t *testing.T) {
	b := newFloodBed(t)
	stuck := make(chan struct{})
	b.r.count = func(zone, _ string) {
		if zone == "stuck" {
			stuck <- struct{}{}
			<-t.Context().Done()
		}
	}
	b.r.SetZones(append([]Zone{{Name: "stuck", Domains: []string{"stuck."}}}, *b.r.zones.Load()...))
	flood := b.dial(1, "udp")
	b.wantAddressOn(flood, "first.example.")
	_, _ = flood.Write(packedQuery("stuck."))
	<-stuck
	for range 2000 {
		_, _ = flood.Write(packedQuery("first.example."))
	}
	b.wantAddressOn(b.dial(theNeighbour, "udp"), "new.example.")
}

func TestMoreCallersThanSockets(t *testing.T) {
	b := newFloodBed(t)
	before := runtime.NumGoroutine()
	for pod := range 4 * ownSockets {
		c := b.dial(pod, "udp")
		b.wantAddressOn(c, "first.example.")
		b.wantAddressOn(c, "first.example.")
	}
	if n := runtime.NumGoroutine() - before; n > 2*ownSockets {
		t.Errorf("the callers have %d goroutines", n)
	}
}

func framedQuery(name string) []byte {
	wire := packedQuery(name)
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(wire))), wire...)
}

func TestIdleConnectionsGiveWay(t *testing.T) {
	b := newFloodBed(t)
	early := b.dial(theNeighbour, "tcp")
	b.wantAddressOn(early, "new.example.")
	for pod, want := range []int{connectionsEach + 1, connectionsInAll, connectionsInAll} {
		for range connectionsEach + 20 {
			b.dial(pod, "tcp")
		}
		late := b.dial(theNeighbour+1, "tcp") // the resolver accepts it after all others
		b.wantAddressOn(late, "new.example.")
		b.wantAddressOn(early, "new.example.")
		if n, _ := b.r.connections.usage(); n > min(want+pod+1, connectionsInAll) {
			t.Errorf("%d pods have %d connections", pod+1, n)
		}
	}
}

func TestACallerThatDoesNotRead(t *testing.T) {
	t.Parallel() // it waits for writeTimeout
	b := newFloodBed(t)
	_, _ = b.dial(1, "tcp").Conn.Write(bytes.Repeat(framedQuery("large.example."), 100)) // without it, nothing counts
	b.until("the answer counts", func() bool { n, _ := b.r.connections.usage(); return n > 2 })
	neighbour := b.dial(theNeighbour, "tcp")
	b.wantAddressOn(neighbour, "new.example.")
	_ = neighbour.Close()
	b.until("all connections have ended", func() bool { n, _ := b.r.connections.usage(); return n == 0 })
}

func TestALargeQueryEndsItsConnection(t *testing.T) {
	b := newFloodBed(t)
	m := new(dns.Msg).SetQuestion("new.example.", dns.TypeA).SetEdns0(udpSize, false)
	m.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_PADDING{Padding: make([]byte, maxQueryBytes)}}
	c := b.dial(1, "tcp")
	_ = c.WriteMsg(m) // it may be reset
	if got, _ := io.ReadAll(c.Conn); len(got) > 0 {
		t.Errorf("got %d bytes", len(got))
	}
}
