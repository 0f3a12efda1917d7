package netbridge

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestDNSFlood runs the agent within the memory limit of its job. CoreDNS has kubeadm's limit for forwarded queries.
// With -v, the test prints the figures of docs/reference/benchmarks.md.
func TestDNSFlood(t *testing.T) {
	const agentMB, outsideServer = 128, "192.168.102.1:5300"
	b := newEmptyTestbed(t)
	netlab.RequireRoot(t, "coredns")
	serveFloodedNames(t, b.underlay, outsideServer)
	background(t, b.underlay, "coredns", "-conf", tempFile(t, `. {
		bind `+siteServer+`
		template ANY ANY cluster.local {
			answer "{{ .Name }} 5 IN A `+serviceIP+`"
		}
		forward . `+outsideServer+` {
			max_concurrent 1000
		}
	}`))
	b.settings.DNS.Servers = []netip.Addr{netip.MustParseAddr(siteServer)}
	b.set()
	task := cgroupof.NewTask(t, program, agentMB)
	client := b.host("nomad/nom1", 1, 11, func(c map[string]any) {
		c["dns"] = map[string]any{"address": dnsAddress, "upstream": []string{outsideServer}}
	})
	client.as = []string{"sh", "-c", `shift; GOMEMLIMIT= GOGC= exec "$0" "$@"`, task.Program}
	client.start()
	client.waitSettled()
	neighbour := client.pod()
	var pods []*pod
	for range 12 {
		pods = append(pods, client.pod())
	}
	idle, _ := task.Memory()
	t.Logf("without a flood: %d MiB", idle)
	client.kill()

	for i, c := range []struct {
		pods, perSecond int
		flood           string
		// allNames sends the flood and the neighbour's outside names through CoreDNS. Many pods would overload that.
		allNames bool
	}{
		{1, 5000, "silent", true},
		{1, 1000000, "silent", true},
		{1, 5000, "large", true},
		{12, 1000, "silent", false},
		{12, 1000, "large", false},
	} {
		b.settings.DNS.AllNames = c.allNames
		domain, want := "example.org.", publicIP
		if !c.allNames {
			domain, want = "cluster.local.", serviceIP
		}
		t.Run(fmt.Sprintf("%d x %d %s", c.pods, c.perSecond, c.flood), func(t *testing.T) {
			b.set()
			client.start()
			defer client.kill()
			client.waitSettled()
			awaitAnswer(t, neighbour.NS, ourServer, domain, want)
			task.Memory() // starts a new peak
			ctx, stop := context.WithCancel(t.Context())
			var floods sync.WaitGroup
			var sent atomic.Int64
			defer func() { stop(); floods.Wait() }()
			began := time.Now()
			for _, p := range pods[:c.pods] {
				conn, err := p.Dial(ctx, "udp", ourServer)
				harness.Must(t, err)
				floods.Go(func() { floodNames(ctx, conn, fmt.Sprintf("r%d.%s.%s.", i, p.name, c.flood), c.perSecond, &sent) })
			}
			time.Sleep(5 * time.Second) // a silent name is open for 4.5 seconds
			answers, slowest := 0, time.Duration(0)
			for n := range 100 {
				time.Sleep(100 * time.Millisecond)
				asked := time.Now()
				if err := checkAnswer(t, neighbour.NS, ourServer, fmt.Sprintf("n%d.r%d.%s", n, i, domain), want); err != nil {
					t.Error(err)
				} else {
					answers++
				}
				if slowest = max(slowest, time.Since(asked)); task.Kills() > 0 {
					t.Fatalf("the kernel has killed the agent after %s", time.Since(began))
				}
			}
			_, peak := task.Memory()
			t.Logf("%.0f queries a second: peak %d MiB, %d of 100 answers, the slowest after %s",
				float64(sent.Load())/time.Since(began).Seconds(), peak, answers, slowest.Round(time.Millisecond))
		})
	}
}

// floodNames asks for new names in a domain until ctx ends. It reads no answers.
func floodNames(ctx context.Context, c net.Conn, domain string, perSecond int, sent *atomic.Int64) {
	defer c.Close()
	for n, began := 0, time.Now(); timeutil.Sleep(ctx, time.Millisecond); {
		for ; float64(n) < time.Since(began).Seconds()*float64(perSecond) && ctx.Err() == nil; n++ {
			if (&dns.Conn{Conn: c}).WriteMsg(new(dns.Msg).SetQuestion(fmt.Sprintf("n%d.%s", n, domain), dns.TypeA)) == nil {
				sent.Add(1)
			}
		}
	}
}

// serveFloodedNames ignores names in .silent, has 3,500 addresses for those in .large, and one for all others.
func serveFloodedNames(t *testing.T, ns *netlab.NS, address string) {
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
		m, name, addresses := new(dns.Msg).SetReply(req), req.Question[0].Name, 1
		_, udp := w.LocalAddr().(*net.UDPAddr)
		switch large := strings.HasSuffix(name, ".large."); {
		case strings.HasSuffix(name, ".silent."):
			return
		case large && udp:
			m.Truncated = true
		case large:
			addresses = 3500
		}
		header := dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 5}
		record := &dns.A{Hdr: header, A: net.ParseIP(publicIP)}
		for range addresses {
			m.Answer = append(m.Answer, record)
		}
		m.Compress = true
		_ = w.WriteMsg(m) // the caller may have given up
	})
	udp, tcp := &dns.Server{Handler: handler}, &dns.Server{Handler: handler}
	ns.Must(func() (err error) { udp.PacketConn, err = net.ListenPacket("udp4", address); return err })
	ns.Must(func() (err error) { tcp.Listener, err = net.Listen("tcp4", address); return err })
	t.Cleanup(func() { _, _ = udp.PacketConn.Close(), tcp.Listener.Close() })
	for _, s := range []*dns.Server{udp, tcp} {
		go func() { _ = s.ActivateAndServe() }() // it ends with an error
	}
}
