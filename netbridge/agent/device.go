package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// OverlayDevice returns the name of the overlay device on this machine. Unless the configuration sets one, a Kubernetes
// node has that of the fabric.
func (c *Config) OverlayDevice(s fabric.Settings) string {
	if !c.followsFabric() {
		return c.Device
	}
	// The operator has named the device of netbridge wireguard, and only a restart of that program can change it.
	if s.Backend == fabric.BackendWireGuard && !hasDevice(nodedevice.Skipped) {
		if link, err := netlink.LinkByName(c.Device); err == nil && link.Type() == "tuntap" {
			return c.Device
		}
	}
	return cmp.Or(s.NodeDevice, c.Device)
}

func (c *Config) followsFabric() bool {
	return c.Node.Kind == fabric.KindK8s && c.defaultDevice && c.Device == nodedevice.Plain
}

// existingDevice returns the name of the device that an agent with this configuration has made.
func (c *Config) existingDevice() string {
	if c.followsFabric() && hasDevice(nodedevice.Skipped) {
		return nodedevice.Skipped
	}
	return c.Device
}

func hasDevice(name string) bool {
	_, err := net.InterfaceByName(name)
	return err == nil
}

// formerDevice returns the overlay device if it still has another name than this one, and otherwise nil.
func formerDevice(name string, hosts netip.Prefix) netlink.Link {
	if hasDevice(name) {
		return nil
	}
	for _, former := range []string{nodedevice.Plain, nodedevice.Skipped} {
		link, err := netlink.LinkByName(former)
		if err != nil || link.Type() != "vxlan" && link.Type() != "wireguard" {
			continue
		}
		addresses, _ := netlink.AddrList(link, netlink.FAMILY_V4) // none after an error
		if slices.ContainsFunc(addresses, func(a netlink.Addr) bool {
			address, _ := netip.AddrFromSlice(a.IP.To4())
			return hosts.Contains(address)
		}) {
			return link
		}
	}
	return nil
}

// renameDevice gives the overlay device its current name. Unlike a new device, it keeps the sessions of WireGuard. The
// backend then sets it up again.
func (a *Agent) renameDevice() error {
	link := formerDevice(a.device, a.state.Settings.HostCIDR)
	if link == nil {
		return nil
	}
	a.Log.Warn("renaming the overlay device, some packets will be lost", "from", link.Attrs().Name, "to", a.device)
	if err := errors.Join(netlink.LinkSetDown(link), netlink.LinkSetName(link, a.device)); err != nil {
		return fmt.Errorf("rename device %s to %s: %w", link.Attrs().Name, a.device, err)
	}
	return nil
}

// confirmDevice asks the store for the device's name before the agent creates it from the peers file. That file
// outlasts an uninstallation, and a change while the node was off. Without an answer, the file counts.
func (a *Agent) confirmDevice(ctx context.Context) {
	s := &a.state.Settings
	if !a.Config.followsFabric() || s.NodeDevice == nodedevice.Skipped || hasDevice(nodedevice.Plain) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if now, err := a.registry.Settings(ctx); err == nil {
		s.NodeDevice = now.NodeDevice
	}
}
