package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/resolver"
)

const (
	dnsPort = 53
	// listenPort is the real port of our name server, so that port 53 stays free for programs such as dnsmasq. IANA has
	// not assigned it, and only root can bind it.
	listenPort   = 293
	resolverFile = "/etc/resolv.conf"
)

// nameServer is the state of the DNS server for pods.
type nameServer struct {
	resolver  *resolver.Resolver
	listening bool
	// timedOut is when a check last got no answer. Such checks hold up the main loop, so there is a pause after them.
	timedOut time.Time
	firewall firewallCheck
}

// listenAddress is invalid if there is no name server.
func (c DNS) listenAddress() netip.AddrPort { return netip.AddrPortFrom(c.Address, listenPort) }

// configureDNS starts the DNS server if it is configured. It also updates the server's zones from the pod network's
// settings and the machine's name servers. An error does not stop the agent.
func (a *Agent) configureDNS(ctx context.Context) {
	address, s := a.Config.DNS.listenAddress(), &a.nameServer
	if !address.IsValid() {
		return
	}
	a.clusterDNS.Store(new(a.state.Settings.DNS.Servers))
	if s.resolver == nil {
		s.resolver = resolver.New(a.Log.Named("dns"), func(zone, from string) {
			a.metrics.dns.WithLabelValues(zone, from).Inc()
		})
	}
	zones, err := a.zones()
	s.resolver.SetZones(zones)
	a.setProblem("upstream servers", err)
	if s.listening {
		return
	}
	if err := s.resolver.Serve(ctx, address.String()); err != nil {
		a.setProblem("dns", fmt.Errorf("%w: keep port %d free on this machine", err, listenPort))
		return
	}
	s.listening = true
}

// reconcileDNS sets the problem "dns" while the server does not answer at port 53. That needs the bridge and the rules.
func (a *Agent) reconcileDNS(ctx context.Context) {
	a.configureDNS(ctx)
	s := &a.nameServer
	if !s.listening || time.Since(s.timedOut) < checkInterval/2 {
		return
	}
	address := netip.AddrPortFrom(a.Config.DNS.Address, dnsPort)
	err := resolver.Check(address)
	if err != nil {
		err = fmt.Errorf("the name server for pods does not answer at %s: %w: check this machine's firewall", address, err)
	} else if a.problems["bridge"]+a.problems["policies"] == "" { // these would stop the probe, too
		changed := func() { notify(a.policiesChanged, "the probe has an address") }
		err = s.firewall.run(address, a.Config.CNI.Bridge, a.state.Own.CIDRs, changed, a.Log)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.timedOut = time.Now()
	}
	a.setProblem("dns", err)
}

// zones returns the DNS zones (cluster, Consul, all other names), each with the servers that answer for it.
func (a *Agent) zones() ([]resolver.Zone, error) {
	s, c := a.state.Settings, a.Config.DNS
	cluster := resolver.Zone{
		Name: "cluster", Domains: []string{dns.Fqdn(s.DNS.Domain)}, Ranges: slices.Concat(s.ClusterCIDRs, s.PodSubnets),
		AllNames: s.DNS.AllNames,
	}
	for _, p := range []netip.Prefix{s.BurstCIDR, s.ServiceCIDR} {
		if p.IsValid() {
			cluster.Ranges = append(cluster.Ranges, p)
		}
	}
	for _, server := range s.DNS.Servers {
		cluster.Servers = append(cluster.Servers, netip.AddrPortFrom(server, dnsPort).String())
	}
	rest := resolver.Zone{Name: "upstream", Domains: []string{"."}, Servers: c.Upstream}
	var err error
	if len(rest.Servers) == 0 {
		rest.Servers, err = hostNameservers(resolverFile, c.Address)
	}
	consul := resolver.Zone{
		Name: "consul", Domains: []string{dns.Fqdn(c.ConsulDomain)}, Servers: []string{c.ConsulAddress},
	}
	if c.ConsulAddress == "" {
		consul.Servers = nil
		consul.Refusal = "names in ." + c.ConsulDomain + " need Consul, and this pod network keeps its records in Kubernetes"
	}
	zones := []resolver.Zone{consul, rest}
	if c.ConsulAddress == "" && s.DNS.AllNames {
		zones = []resolver.Zone{rest} // the cluster's DNS may have a stub domain for Consul
	}
	// Add the cluster's zone only if its domain is known. An empty domain would match all names.
	if s.DNS.Domain != "" {
		zones = append([]resolver.Zone{cluster}, zones...)
	}
	return zones, err
}

// hostNameservers returns the name servers of a resolv.conf, except the agent's own address.
func hostNameservers(file string, own netip.Addr) (out []string, err error) {
	c, err := dns.ClientConfigFromFile(file)
	if err != nil {
		return nil, fmt.Errorf("read this machine's name servers: %w", err)
	}
	for _, s := range c.Servers {
		if s != own.String() {
			out = append(out, net.JoinHostPort(s, c.Port))
		}
	}
	return out, nil
}
