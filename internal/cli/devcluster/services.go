package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	utilversion "k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// prepareServices decides whether the cluster gets [Options.Services], before the API server starts.
func (c *Cluster) prepareServices(ctx context.Context) error {
	if !c.opts.Services || c.opts.PodNetwork {
		c.services, c.noServices = false, ""
		return c.save()
	}
	err := c.reserveServices(ctx)
	if err != nil && (!c.opts.ServicesOptional || ctx.Err() != nil) {
		return fmt.Errorf("cannot start Services: %w", err)
	}
	if c.services, c.noServices = err == nil, ""; err != nil {
		c.noServices = err.Error()
		return errors.Join(c.Stop(ctx, KubeProxy), c.save())
	}
	configure := c.opts.Configure
	c.opts.Configure = func(cfg *config.Config) {
		if configure != nil {
			configure(cfg)
		}
		for i := range cfg.VirtualNodes {
			if n := &cfg.VirtualNodes[i]; n.ClusterDNS == nil {
				n.ClusterDNS = []string{clusterDNS}
			}
		}
	}
	if err := c.save(); err != nil {
		return err
	}
	return c.addServiceRules(ctx)
}

// reserveServices gets the programs and the nftables tables for Services. The error says why there can be none.
func (c *Cluster) reserveServices(ctx context.Context) error {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	kernel, err := utilversion.ParseGeneric(strings.TrimSpace(string(release)))
	switch {
	case !c.ownKubernetes():
		return errors.New("the cluster of --kubeconfig needs the pod network for them (docs/network/setup.md)")
	case c.opts.NoNomadKubelet || c.opts.NotInstalled || c.opts.NoNomad:
		return errors.New("kube-proxy needs the Node that nomad-kubelet registers")
	case c.Running(APIServer) && !c.services:
		return errors.New("the cluster was started without them: run nomad-kubelet dev down first")
	case err == nil && kernel.LessThan(utilversion.MajorMinor(5, 13)):
		return errors.New("kube-proxy needs Linux 5.13 or later")
	case lookPath("nft") == "":
		return errors.New("nft is missing: install the package nftables")
	case c.opts.Clients == 0 && listing(ctx, "ip", "route", "show", "root", serviceCIDR) != "":
		return fmt.Errorf("this machine has a route into their range %s", serviceCIDR)
	}
	if !c.ownNomad() {
		nomad, err := c.NomadClient()
		if err != nil {
			return err
		}
		clients, err := readyClients(ctx, nomad)
		if err != nil {
			return err
		}
		if !onlyThisMachine(clients) {
			return errors.New("clients on other machines need the pod network for them (docs/network/setup.md)")
		}
	}
	for _, name := range []string{KubeProxy, CoreDNS} {
		if err := c.provide(ctx, name); err != nil {
			return err
		}
	}
	if c.opts.Clients > 0 {
		return nil
	}
	if err = c.claimKubeProxyTables(ctx); err != nil && c.ownNomad() {
		return fmt.Errorf("%w: with --clients 1, the cluster has its own network namespace for them", err)
	}
	return err
}

// startServices starts CoreDNS, and a kube-proxy for each Nomad client. The virtual node must exist.
func (c *Cluster) startServices(ctx context.Context) error {
	if c.services {
		if err := c.startCoreDNS(ctx); err != nil {
			return err
		}
	} else if !c.opts.PodNetwork {
		return nil
	}
	if c.opts.Clients == 0 {
		return c.Start(ctx, KubeProxy)
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, m := range c.Machines() {
		g.Go(func() error { return m.startKubeProxy(ctx) })
	}
	return g.Wait()
}

// apiClientCommand returns the command of a component without its arguments, and a kubeconfig of the user
// system:PROGRAM. The kubeconfig works in all network namespaces of the cluster.
func (c *Cluster) apiClientCommand(name, program string) (cmd command, kubeconfig string, err error) {
	path, err := c.find(program)
	if err != nil {
		return command{}, "", err
	}
	if err := c.pki().issue("ca", name, subject{name: "system:" + program}); err != nil {
		return command{}, "", err
	}
	kubeconfig = c.pki().path(name + ".kubeconfig")
	server := fmt.Sprintf("https://%s:%d", c.advertiseAddress(), c.Ports.APIServer)
	return command{path: path, env: []string{"NO_PROXY=*"}}, kubeconfig, c.writeKubeconfig(kubeconfig, name, server)
}

// widensAPIServer reports whether the API server listens on all addresses only because it cannot listen on two:
// loopback for the user, and the bridge for pods.
func (c *Cluster) widensAPIServer() bool { return c.services && c.opts.BindAddress == "127.0.0.1" }

// machinePods returns the subnet that contains [Machine.Pods] of all machines.
func (c *Cluster) machinePods() string {
	return netip.PrefixFrom(c.Machines()[0].Pods.Addr(), 21).String()
}

// serviceRules returns the iptables rules that let the traffic of Services pass a firewall of this machine.
func (c *Cluster) serviceRules() []string {
	input := "INPUT -d " + c.nodeIP() + " -i " + c.bridge()
	if !c.ownNomad() {
		input = "INPUT -d " + c.nodeIP() + " -i nomad"
	}
	rules := []string{
		fmt.Sprintf("%s -p tcp --dport %d -j ACCEPT", input, c.Ports.APIServer),
		fmt.Sprintf("%s -p tcp --dport %d -j ACCEPT", input, c.Ports.DNS),
		fmt.Sprintf("%s -p udp --dport %d -j ACCEPT", input, c.Ports.DNS),
	}
	if c.opts.Clients > 0 {
		rules = append(rules, fmt.Sprintf("FORWARD -i %s -o %[1]s -j ACCEPT", c.bridge()))
	}
	return rules
}

// guardTable returns the nftables table that keeps other machines away from the API server.
func (c *Cluster) guardTable() nftrule.Table {
	return nftrule.Table{Family: nftables.TableFamilyINet, Name: "nkdev" + c.opts.dirHash()}
}

// guardChain refuses connections from other machines to a port, unless they are for the address.
func guardChain(address netip.Addr, port int) nftrule.Chain {
	return nftrule.Chain{
		Name: "input", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
		Rules: []nftrule.Rule{
			nftrule.All(nftrule.IPv4(), nftrule.Destination.Is(address), nftrule.Accept()),
			nftrule.All(nftrule.NotFrom("lo"), nftrule.Port(unix.IPPROTO_TCP, uint16(port)),
				nftrule.Rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}),
		},
	}
}

func (c *Cluster) addServiceRules(ctx context.Context) error {
	table := c.guardTable()
	if c.widensAPIServer() {
		address, err := netip.ParseAddr(c.nodeIP())
		if err != nil {
			return err
		}
		table.Chains = []nftrule.Chain{guardChain(address, c.Ports.APIServer)}
	}
	if err := table.Write(); err != nil {
		return err
	}
	return insertRules(ctx, "iptables", c.serviceRules()...)
}

// clearServices removes the cluster's rules for Services from this machine. It goes by the marks in the kernel, so it
// also works after an interrupted start.
func (c *Cluster) clearServices(ctx context.Context) error {
	err := c.releaseKubeProxyTables(ctx)
	if found, _ := c.guardTable().Fingerprint(); found == "" { // who cannot read the table has not written it
		return err
	}
	for _, rule := range c.serviceRules() {
		_ = run(ctx, "", strings.Fields("iptables -w -D "+rule)...) // fails if the rule is missing
	}
	_, deleteErr := c.guardTable().Delete()
	if err = errors.Join(err, deleteErr); err == nil {
		c.printf("  removed the rules of Services")
	}
	return err
}
