package netbridge

import (
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// names has the upstream DNS servers of the agent on a client: that of the Kubernetes cluster, which is a pod, and that
// of the machines' network. Consul is the third one.
type names struct {
	silent  atomic.Bool            // the cluster's server does not respond
	client  atomic.Pointer[string] // the address of the last client of the cluster's server
	service atomic.Pointer[string] // the address of the Service legacy, if it exists
}

// nameServers starts the DNS servers, and configures the fabric with them. far is the pod of the cluster's server.
func nameServers(t *testing.T, b *testbed, far *pod) *names {
	t.Helper()
	n := &names{}
	nameServer(t, far.NS, far.ip, func(w dns.ResponseWriter, req *dns.Msg) {
		host, _, _ := net.SplitHostPort(w.RemoteAddr().String())
		n.client.Store(&host)
		if n.silent.Load() {
			return
		}
		m := new(dns.Msg).SetReply(req)
		a := map[string]string{"web.default.svc.cluster.local.": "10.96.7.7"}
		if ip := n.service.Load(); ip != nil {
			a["legacy.default.svc.cluster.local."] = *ip
		}
		q := req.Question[0]
		if ip, ok := a[q.Name]; ok {
			if q.Qtype == dns.TypeA {
				m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 1},
					A: net.ParseIP(ip)}}
			}
		} else {
			m.Rcode = dns.RcodeNameError
		}
		_ = w.WriteMsg(m)
	})
	nameServer(t, far.host.NS, far.host.ep.String(), func(w dns.ResponseWriter, req *dns.Msg) {
		m := new(dns.Msg).SetReply(req)
		if q := req.Question[0]; q.Qtype == dns.TypeA {
			m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 60},
				A: net.ParseIP("198.51.100.7")}}
		}
		_ = w.WriteMsg(m)
	})
	if err := b.consul.Client.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "db", Address: "192.0.2.77",
		Port: 5432}); err != nil {
		t.Fatal(err)
	}
	b.settings.DNS.Servers = []netip.Addr{netip.MustParseAddr(far.ip)}
	b.set()
	return n
}

// nameServer starts a DNS server in a namespace.
func nameServer(t *testing.T, ns *netlab.NS, ip string, h dns.HandlerFunc) {
	t.Helper()
	var conn net.PacketConn
	ns.Must(func() (err error) {
		conn, err = net.ListenPacket("udp4", net.JoinHostPort(ip, "53"))
		return err
	})
	srv := &dns.Server{PacketConn: conn, Handler: h}
	go func() { _ = srv.ActivateAndServe() }()
	t.Cleanup(func() { _ = conn.Close() })
}

// check checks the pod's resolv.conf and resolves names in the pod. The agent must answer queries for names of the
// cluster from its cache while the cluster's server does not respond.
func (n *names) check(t *testing.T, c *devcluster.Cluster, b *testbed) {
	t.Helper()
	const want = "search default.svc.cluster.local svc.cluster.local cluster.local\nnameserver " + dnsAddress +
		"\noptions ndots:5"
	file := kubectl(t, c, "exec", "first", "--", "cat", "/etc/resolv.conf")
	var lines []string
	for _, kind := range []string{"search", "nameserver", "options"} {
		for line := range strings.Lines(file) {
			if line = strings.TrimSpace(line); strings.HasPrefix(line, kind+" ") {
				lines = append(lines, line)
			}
		}
	}
	if got := strings.Join(lines, "\n"); got != want {
		t.Errorf("the pod's resolv.conf: got\n%s\nwant\n%s", file, want)
	}
	lookUp := func(name, want string) {
		t.Helper()
		began := time.Now()
		out := kubectl(t, c, "exec", "first", "--", "nslookup", name)
		if !strings.Contains(out, want) {
			t.Errorf("nslookup %s: got\n%s\nwant %s", name, out, want)
		}
		t.Logf("nslookup %s: %s, including the time of exec", name, time.Since(began))
	}
	lookUp("web.default.svc.cluster.local", "10.96.7.7")
	for _, h := range b.hosts {
		if st, err := h.status(); err == nil && h.id.Kind() == "nomad" && *n.client.Load() != st.Own.Host.String() {
			t.Errorf("client of the cluster's DNS server: got %s, want %s", *n.client.Load(), st.Own.Host)
		}
	}
	lookUp("db.service.consul", "192.0.2.77")
	lookUp("example.org", "198.51.100.7")
	n.silent.Store(true)
	time.Sleep(2 * time.Second) // longer than the TTL
	lookUp("web.default.svc.cluster.local", "10.96.7.7")
}
