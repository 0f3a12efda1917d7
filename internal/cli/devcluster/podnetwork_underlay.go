package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"
)

// onPremNetns returns the name of the network namespace for the regular (on-premises) node, or "" without a pod
// network. The namespace has the same name as the node's bridge.
func (c *Cluster) onPremNetns() string {
	if !c.opts.PodNetwork {
		return ""
	}
	return c.onPremBridge()
}

// underlay returns the subnet that connects this machine (first address) with the regular node (second address).
func (c *Cluster) underlay() netip.Prefix {
	if c.opts.PodsInMachineSubnet {
		return netip.PrefixFrom(c.onPremSubnet().Addr(), 24)
	}
	return netip.PrefixFrom(c.onPremSubnet().Addr(), 30)
}

// underlayAddress returns this machine's address on the veth pair that leads to the regular node.
func (c *Cluster) underlayAddress() netip.Addr { return c.underlay().Addr().Next() }

func (c *Cluster) underlayDevice() string { return fmt.Sprintf("nkwire%d", c.opts.PortBase) }

func ip(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, lookPath("ip"), args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("ip %s: %s", strings.Join(args, " "), strings.TrimSpace(string(out)))
	}
	return nil
}

// createUnderlay creates a Linux network namespace for the regular node. A veth pair connects the namespace to this
// machine. If the pair already exists, createUnderlay does nothing.
func (c *Cluster) createUnderlay(ctx context.Context) error {
	if hasDevice(c.underlayDevice()) {
		return nil
	}
	if err := c.reservePodNetwork(ctx); err != nil {
		return err
	}
	node, device, bits := c.onPremNetns(), c.underlayDevice(), c.underlay().Bits()
	here, there := netip.PrefixFrom(c.underlayAddress(), bits), netip.PrefixFrom(c.onPremAddress(), bits)
	lines := []string{
		"netns add " + node,
		"link add " + device + " type veth peer name eth0 netns " + node,
		"address add " + here.String() + " dev " + device,
		"link set " + device + " up",
		"-n " + node + " link set lo up",
		"-n " + node + " address add " + there.String() + " dev eth0",
		"-n " + node + " link set eth0 up",
		"-n " + node + " route add default via " + here.Addr().String(),
	}
	if c.opts.PodsInMachineSubnet {
		// The node answers ARP requests for its pods, at once.
		lines = append(lines, "netns exec "+node+" sysctl net.ipv4.conf.eth0.proxy_arp=1 net.ipv4.neigh.eth0.proxy_delay=0")
	}
	if c.opts.NAT {
		lines = append(lines, c.natCommands()...)
	}
	for _, line := range lines {
		if err := ip(ctx, strings.Fields(line)...); err != nil {
			return fmt.Errorf("create the network of the real node: %w", err)
		}
	}
	return c.StartWireGuard()
}

// reservePodNetwork returns an error if this machine already has a pod network or a
// kube-proxy.
func (c *Cluster) reservePodNetwork(ctx context.Context) error {
	if hasDevice(overlayDevice) {
		return fmt.Errorf("this machine already has a pod network (device %s): "+
			"remove it with nomad-kubelet dev down or netbridge remove", overlayDevice)
	}
	if c.opts.NotInstalled {
		return c.checkNoKubeProxy(ctx) // the installation brings its own
	}
	return c.claimKubeProxyTables(ctx)
}

// clearPodNetwork removes the pod network from this machine.
func (c *Cluster) clearPodNetwork(ctx context.Context) error {
	if !c.opts.PodNetwork {
		return nil
	}
	errs := []error{c.clearNAT(ctx)}
	if exists(c.netbridgeConfig(Netbridge)) {
		out, err := c.netbridge(ctx, "remove", "--config", c.netbridgeConfig(Netbridge))
		if err != nil {
			errs = append(errs, err)
		} else if strings.Contains(string(out), "removed") {
			c.printf("  removed this machine's part of the pod network")
		}
	}
	if c.opts.OnPremNode && hasDevice(c.underlayDevice()) {
		for _, family := range []string{"ip", "ip6"} {
			// Delete kube-proxy's nftables table. This is safe: reservePodNetwork has made sure that the machine has no
			// other kube-proxy.
			_ = exec.CommandContext(ctx, lookPath("nft"), "delete", "table", family, "kube-proxy").Run()
		}
		errs = append(errs, ip(ctx, "link", "delete", c.underlayDevice()))
	}
	if exists(filepath.Join("/run/netns", c.onPremNetns())) {
		errs = append(errs, ip(ctx, "netns", "delete", c.onPremNetns()))
	}
	return errors.Join(errs...)
}

// inNode returns a command that runs cmd in the network namespace of the regular node.
func (c *Cluster) inNode(cmd command) command {
	if ns := c.onPremNetns(); ns != "" {
		cmd.args = append([]string{"--net=/run/netns/" + ns, cmd.path}, cmd.args...)
		cmd.path = lookPath("nsenter")
	}
	return cmd
}

// OnPremCommand returns a command that runs in the network of the regular node. It requires [Options.PodNetwork].
func (c *Cluster) OnPremCommand(ctx context.Context, path string, args ...string) *exec.Cmd {
	cmd := c.inNode(command{path: path, args: args})
	return exec.CommandContext(ctx, cmd.path, cmd.args...)
}
