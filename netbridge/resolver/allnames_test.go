package resolver

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// newClusterTestbed has a cluster that forwards all names to a server with the answer 10.1.1.1.
func newClusterTestbed(t *testing.T) *testbed {
	b := newTestbed(t)
	b.cluster = serve(t, func(q dns.Question, m *dns.Msg) {
		switch m.RecursionAvailable = true; q.Name {
		case "blocked.example.":
			m.Rcode = dns.RcodeRefused
		case "hidden.example.":
			m.Rcode = dns.RcodeNameError
		case "stuck.example.":
			time.Sleep(2 * queryTimeout)
			m.Rcode = dns.RcodeServerFailure
		default:
			m.Answer = []dns.RR{rr(t, "%s 5 A 10.1.1.1", q.Name)}
		}
	})
	b.r.SetZones([]Zone{
		{Name: "cluster", Domains: []string{"cluster.local."}, Servers: []string{b.cluster.address}, AllNames: true},
		{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}},
	})
	return b
}

func patiently(_ *dns.Msg, c *dns.Client) { c.Timeout = time.Minute }

func TestAReachableClusterHasTheLastWord(t *testing.T) {
	t.Parallel() // it waits for three timeouts
	b := newClusterTestbed(t)
	for _, name := range []string{"blocked.example.", "hidden.example.", "stuck.example."} {
		if m := b.try(name, dns.TypeA, patiently); m == nil || m.Rcode == dns.RcodeSuccess || b.others.queries.Load() > 0 {
			t.Errorf("got %d queries to the machine's server, and %v", b.others.queries.Load(), m)
		}
	}
}

// search resolves a name as glibc and Go do in a pod: they go on after each failure.
func (b *testbed) search(name string, ownDomains ...string) string {
	cluster := []string{"shop.svc.cluster.local.", "svc.cluster.local.", "cluster.local."}
	for _, domain := range slices.Concat(cluster, ownDomains, []string{""}) {
		if m := b.try(name+"."+domain, dns.TypeA, patiently); m != nil && len(m.Answer) > 0 {
			return dns.Field(m.Answer[0], 1)
		}
	}
	return "nothing"
}

func TestOutageGivesOldAnswersOrNone(t *testing.T) {
	t.Parallel() // it waits for the probes
	b := newClusterTestbed(t)
	expect := func(name string, rcode, answers int) {
		t.Helper()
		m := b.try(name, dns.TypeA, patiently)
		if m == nil || m.Rcode != rcode || len(m.Answer) != answers || b.others.queries.Load() > 0 {
			t.Fatalf("%s: got %d queries to the machine's server, and %v", name, b.others.queries.Load(), m)
		}
	}
	expect("db.corp.example.", dns.RcodeSuccess, 1)
	b.cluster.down.Store(true)
	b.advance(time.Minute)
	for _, name := range []string{"www.example.", "api.dev.svc.cluster.local.", "db.corp.example.other.svc.cluster.local."} {
		expect(name, dns.RcodeServerFailure, 0)
	}
	b.advance(time.Minute)
	expect("db.corp.example.", dns.RcodeSuccess, 1)
	b.cluster.down.Store(false)
	for end := time.Now().Add(time.Minute); isClosed(b.r.cluster.lost()) && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
	}
	expect("www.example.", dns.RcodeSuccess, 1)
}

// The public name api.dev has an answer, from the machine's server or from the cache. It must not replace the Service.
func TestSearchDoesNotPassAFailure(t *testing.T) {
	for _, allNames := range []bool{false, true} {
		b := newTestbed(t)
		var failing atomic.Bool
		b.cluster = serve(t, func(q dns.Question, m *dns.Msg) {
			switch {
			case failing.Load():
				m.Rcode = dns.RcodeServerFailure
			case q.Name == "api.dev.svc.cluster.local.":
				m.Answer = []dns.RR{rr(t, "%s 5 A 10.96.0.20", q.Name)}
			case dns.IsSubDomain("cluster.local.", q.Name):
				m.Rcode = dns.RcodeNameError
			default:
				m.Answer = []dns.RR{rr(t, "%s 5 A 192.0.2.1", q.Name)}
			}
		})
		b.r.SetZones([]Zone{
			{Name: "cluster", Domains: []string{"cluster.local."}, Servers: []string{b.cluster.address}, AllNames: allNames},
			{Name: "upstream", Domains: []string{"."}, Servers: []string{b.others.address}},
		})
		expect := func(name, want string, ownDomains ...string) {
			t.Helper()
			if got := b.search(name, ownDomains...); got != want {
				t.Errorf("with allNames %t, %s is %s, want %s", allNames, name, got, want)
			}
		}
		b.try("api.dev.", dns.TypeA, patiently)
		b.try("api.dev.corp.example.", dns.TypeA, patiently)
		expect("api.known.example", "192.0.2.1")
		expect("known.example", "192.0.2.1")
		failing.Store(true)
		b.advance(time.Minute)
		expect("api.dev", "nothing")
		expect("api.dev", "nothing", "corp.example.") // from dnsConfig.searches
		expect("api.known.example", "192.0.2.1")
		expect("new.example", "nothing")
		expect("known.example", "192.0.2.1")
		failing.Store(false)
		expect("api.dev", "10.96.0.20")
		expect("new.example", "192.0.2.1")
	}
}

func TestBrokenSearchesAreBoundedAndPrivate(t *testing.T) {
	s, now := &newTestbed(t).r.searches, time.Now()
	cluster, rest := &Zone{Domains: []string{"cluster.local."}, Servers: []string{"any"}}, &Zone{Domains: []string{"."}}
	flood, neighbour, last := netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("10.1.0.3"), question{name: "api.dev."}
	for i := range 2 * mostSearches {
		s.note(flood, question{name: fmt.Sprint("n", i, ".cluster.local.")}, cluster, true, now)
	}
	s.note(flood, question{name: "api.dev.svc.cluster.local."}, cluster, true, now)
	if n := len(s.byCaller[flood].until); n > mostSearches || !s.broken(flood, last, rest, now) {
		t.Errorf("a search passes a failure, or its caller has too many names: %d", n)
	}
	if s.broken(neighbour, last, rest, now) || s.broken(flood, last, rest, now.Add(searchPatience)) {
		t.Error("a failure counts for another caller, or for too long")
	}
	if s.prune(now.Add(searchPatience)); len(s.byCaller) > 0 {
		t.Error("old failures are kept")
	}
}
