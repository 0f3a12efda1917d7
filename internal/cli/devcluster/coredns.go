package devcluster

import (
	"context"
	_ "embed"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

//go:embed coredns.yaml
var coreDNSManifests string

// coreDNSAddress returns the endpoint of the Service kube-dns. With a pod network, CoreDNS runs on the regular node.
func (c *Cluster) coreDNSAddress() netip.AddrPort {
	if c.opts.PodNetwork {
		return netip.AddrPortFrom(c.onPremAddress(), 53)
	}
	return netip.AddrPortFrom(netip.MustParseAddr(c.nodeIP()), uint16(c.Ports.DNS))
}

// startCoreDNS creates the Service kube-dns, and starts its server.
func (c *Cluster) startCoreDNS(ctx context.Context) error {
	at := c.coreDNSAddress()
	values := strings.NewReplacer("CLUSTERIP", clusterDNS, "ADDRESS", at.Addr().String(), "PORT", fmt.Sprint(at.Port()))
	if err := c.apply(ctx, "coredns.yaml", values.Replace(coreDNSManifests)); err != nil {
		return err
	}
	return c.Start(ctx, CoreDNS)
}

var nameServerLine = regexp.MustCompile(`(?m)^nameserver\s`)

func (c *Cluster) coreDNSCommand() (command, error) {
	cmd, kubeconfig, err := c.apiClientCommand(CoreDNS, CoreDNS)
	if err != nil {
		return command{}, err
	}
	// An offline machine can have no name server. CoreDNS would then refuse to start.
	forward := ""
	if servers, _ := os.ReadFile("/etc/resolv.conf"); nameServerLine.Match(servers) {
		forward = "forward . /etc/resolv.conf"
	}
	// This follows the default of kubeadm (cmd/kubeadm/app/phases/addons/dns/manifests.go). It has no cache, so that
	// new Services and endpoints resolve at once.
	corefile := fmt.Sprintf(`.:%d {
    bind %s
    errors
    kubernetes %s in-addr.arpa ip6.arpa {
        kubeconfig %q dev
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }
    %s
    loadbalance
}
`, c.coreDNSAddress().Port(), c.coreDNSAddress().Addr(), clusterDomain, kubeconfig, forward)
	file := filepath.Join(c.opts.Dir, "run", "Corefile")
	cmd.args = []string{"-conf=" + file}
	return c.inNode(cmd), os.WriteFile(file, []byte(corefile), 0o644)
}

// coreDNSReady checks that CoreDNS resolves the name of the Service "kubernetes".
func (c *Cluster) coreDNSReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", c.coreDNSAddress().String())
	}}
	if _, err := resolver.LookupNetIP(ctx, "ip4", "kubernetes.default.svc."+clusterDomain+"."); err != nil {
		return fmt.Errorf("CoreDNS does not resolve the Service kubernetes yet: %w", err)
	}
	return nil
}
