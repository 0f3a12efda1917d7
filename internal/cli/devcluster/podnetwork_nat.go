package devcluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
)

const (
	// relayAddress is the public address of the regular node with [Options.NAT]. It is on none of the node's devices.
	relayAddress = "203.0.113.1"
	overlayPort  = "8473"
	// RelayEndpoint is the value for relay.endpoint of the fabric with [Options.NAT].
	RelayEndpoint = relayAddress + ":" + overlayPort
	// OnPremWireGuard is the overlay device of the regular node with [Options.NAT]. It needs its own name, because all
	// network namespaces share the sockets of "netbridge wireguard".
	OnPremWireGuard = "nb1"
)

// natNetns returns the name of the NAT's network namespace, and of the device that leads to it.
func (c *Cluster) natNetns() string { return fmt.Sprintf("nknat%d", c.opts.PortBase) }

// natCommands returns the arguments of the ip commands that create the NAT. Its link to the node has an MTU of 1400.
func (c *Cluster) natCommands() []string {
	subnet := c.onPremSubnet().Addr().As4()
	// The addresses 1 and 2 of this /24 are inside the NAT, and the addresses 5 and 6 are outside.
	prefix := fmt.Sprintf("%d.%d.%d.", subnet[0], subnet[1], subnet[2]+3)
	commands := strings.NewReplacer("ROUTER", c.natNetns(), "NODE", c.onPremNetns(), "NET.", prefix,
		"RELAY", relayAddress, "PORT", overlayPort).Replace(`netns add ROUTER
link add ROUTER type veth peer name inside netns ROUTER
address add NET.1/30 dev ROUTER
link set ROUTER up
-n ROUTER link add outside mtu 1400 type veth peer name nat0 mtu 1400 netns NODE
-n ROUTER address add NET.2/30 dev inside
-n ROUTER address add NET.5/30 dev outside
-n ROUTER link set inside up
-n ROUTER link set outside up
-n NODE address add NET.6/30 dev nat0
-n NODE link set nat0 up
route add RELAY via NET.2
netns exec ROUTER sysctl net.ipv4.ip_forward=1
netns exec ROUTER iptables -t nat -A PREROUTING -d RELAY -j DNAT --to NET.6
netns exec ROUTER iptables -t nat -A POSTROUTING -o outside -j MASQUERADE --random
netns exec ROUTER iptables -P FORWARD DROP
netns exec ROUTER iptables -A FORWARD -i inside -p udp -j ACCEPT
netns exec ROUTER iptables -A FORWARD -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
netns exec NODE iptables -A INPUT -i eth0 -p udp --dport PORT -j DROP
netns exec NODE iptables -A OUTPUT -o eth0 -p udp --dport PORT -j DROP`)
	return strings.Split(commands, "\n")
}

// StartWireGuard runs WireGuard in userspace for both machines, because the kernel may lack it. A process ends when its
// device is removed.
func (c *Cluster) StartWireGuard() error {
	if !c.opts.NAT {
		return nil
	}
	path, err := c.find("netbridge")
	if err != nil {
		return err
	}
	serve := func(device string) command {
		return command{path: path, args: []string{"wireguard", "--device", device}}
	}
	_, err = c.spawn("wireguard", serve(overlayDevice))
	_, nodeErr := c.spawn("wireguard-on-prem", c.inNode(serve(OnPremWireGuard)))
	return errors.Join(err, nodeErr)
}

// clearNAT removes the NAT and the WireGuard devices.
func (c *Cluster) clearNAT(ctx context.Context) error {
	if !c.opts.NAT || !exists(filepath.Join("/run/netns", c.natNetns())) {
		return nil
	}
	// Ignore the errors: an uninstallation has already removed the devices.
	_ = ip(ctx, "link", "delete", overlayDevice)
	_ = ip(ctx, "-n", c.onPremNetns(), "link", "delete", OnPremWireGuard)
	_ = ip(ctx, "link", "delete", c.natNetns())
	return ip(ctx, "netns", "delete", c.natNetns())
}
