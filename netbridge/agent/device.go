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
// node has that of the fabric. Settings without a name rename nothing.
func (c *Config) OverlayDevice(s fabric.Settings) string {
	if c.followsFabric() && s.NodeDevice != "" {
		return s.NodeDevice
	}
	return c.existingDevice()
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

// formerDevice returns the overlay device if it still has another name than this one, and otherwise nil. own is the
// machine's overlay address. While that is unknown, only the two usual names count.
func formerDevice(name string, hosts netip.Prefix, own netip.Addr) netlink.Link {
	if hasDevice(name) {
		return nil
	}
	addresses, _ := netlink.AddrList(nil, netlink.FAMILY_V4) // none after an error
	for _, a := range addresses {
		address, _ := netip.AddrFromSlice(a.IP.To4())
		if address != own && (!hosts.Contains(address) || a.Label != nodedevice.Plain && a.Label != nodedevice.Skipped) {
			continue
		}
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if err == nil && slices.Contains([]string{"vxlan", "wireguard", "tuntap"}, link.Type()) {
			return link
		}
	}
	return nil
}

// renameDevice gives the overlay device its current name, and returns the name that it has afterwards. Unlike a new
// device, it keeps the sessions of WireGuard. The backend then sets it up again.
func (a *Agent) renameDevice() (string, error) {
	name := a.Config.OverlayDevice(a.state.Settings)
	link := formerDevice(name, a.state.Settings.HostCIDR, a.state.Own.Host)
	if link == nil {
		return name, nil
	}
	former := link.Attrs().Name
	if link.Type() == "tuntap" {
		return former, fmt.Errorf("the device is still called %s: restart netbridge wireguard with --device %s", former, name)
	}
	a.Log.Warn("renaming the overlay device, some packets will be lost", "from", former, "to", name)
	if err := errors.Join(netlink.LinkSetDown(link), netlink.LinkSetName(link, name)); err != nil {
		return former, fmt.Errorf("rename device %s to %s: %w", former, name, err)
	}
	return name, nil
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
		s.NodeDevice = cmp.Or(now.NodeDevice, s.NodeDevice)
	}
}
