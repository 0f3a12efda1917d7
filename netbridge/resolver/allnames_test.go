package resolver

import (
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

// During an outage, an outside name follows its changes. Afterwards, the cache does not hide the cluster's answer.
func TestOutsideNamesThroughAnOutage(t *testing.T) {
	b := newClusterTestbed(t)
	await := func(want string) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			m := b.try("www.example.", dns.TypeA, patiently)
			if m == nil || len(m.Answer) != 1 || m.Answer[0].Header().Ttl > 30 || time.Now().After(end) {
				t.Fatalf("got %v, want %s", m, want)
			}
			if dns.Field(m.Answer[0], 1) == want {
				return
			}
		}
	}
	await("10.1.1.1")
	b.cluster.down.Store(true)
	b.advance(time.Minute)
	await("192.0.2.1")
	b.cluster.down.Store(false)
	await("10.1.1.1")
}
