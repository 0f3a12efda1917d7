package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/resolver"
)

const (
	dnsPort      = 53
	resolverFile = "/etc/resolv.conf"
)

// configureDNS starts the DNS server if it is configured. It also updates the server's zones from the pod network's
// settings and the machine's name servers.
//
// An error does not stop the agent, because pods can still connect by IP address. The agent calls configureDNS again
// each time it renews its address reservation in Consul.
func (a *Agent) configureDNS(ctx context.Context) {
	address := a.Config.DNS.Address
	if !address.IsValid() {
		return
	}
	a.clusterDNS.Store(new(a.state.Settings.DNS.Servers))
	if a.resolver == nil {
		a.resolver = resolver.New(a.Log.Named("dns"), func(zone, from string) {
			a.metrics.dns.WithLabelValues(zone, from).Inc()
		})
	}
	zones, err := a.zones()
	a.resolver.SetZones(zones)
	if !a.dnsListening {
		listenErr := a.resolver.Serve(ctx, netip.AddrPortFrom(address, dnsPort).String())
		a.dnsListening = listenErr == nil
		err = errors.Join(err, listenErr)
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
