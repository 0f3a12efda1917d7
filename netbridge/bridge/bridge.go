package bridge

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// Config is the desired state of the bridge.
type Config struct {
	Name string
	// MTU is the MTU of the overlay, in bytes.
	MTU int
	// MAC is the fixed hardware address of the bridge. By default, a bridge takes the address of an attached device, so
	// the address would change as pods start and end. [Ensure] sets MAC even if the CNI plugin created the bridge.
	MAC net.HardwareAddr
	// Blocks are the address ranges of the client.
	Blocks []netip.Prefix
	// ExtraAddr is an optional address for the bridge besides the gateway addresses. The DNS server listens on it.
	ExtraAddr netip.Addr
}

// Ensure creates or updates the bridge, sets the gateway addresses, and removes all other IPv4
// addresses. It reports whether it changed anything.
func Ensure(c Config) (bool, error) {
	link, err := netlink.LinkByName(c.Name)
	changed := false
	switch {
	case routes.DeviceNotFound(err):
		if link, err = create(c); err != nil {
			return false, err
		}
		changed = true
	case err != nil:
		return false, fmt.Errorf("find bridge %s: %w", c.Name, err)
	case link.Type() != "bridge":
		return false, fmt.Errorf("device %s is a %s of another program: remove or rename it", c.Name, link.Type())
	}
	if !bytes.Equal(link.Attrs().HardwareAddr, c.MAC) {
		// Turn on arp_notify, so that the kernel announces the new MAC address to the pods (ip-sysctl.rst). Ignore an
		// error: the pods then learn the address from their own ARP requests.
		_ = os.WriteFile("/proc/sys/net/ipv4/conf/"+c.Name+"/arp_notify", []byte("1"), 0)
		if err := netlink.LinkSetHardwareAddr(link, c.MAC); err != nil {
			return changed, fmt.Errorf("set hardware address of bridge %s to %s: %w", c.Name, c.MAC, err)
		}
		changed = true
	}
	if link.Attrs().MTU != c.MTU {
		if err := netlink.LinkSetMTU(link, c.MTU); err != nil {
			return changed, fmt.Errorf("set MTU of bridge %s to %d: %w", c.Name, c.MTU, err)
		}
		changed = true
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(link); err != nil {
			return changed, fmt.Errorf("set bridge %s up: %w", c.Name, err)
		}
		changed = true
	}
	addrsChanged, err := ensureAddresses(link, c)
	return changed || addrsChanged, err
}

func create(c Config) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	// Do not set the MTU here: the kernel would overwrite it when ports are added or removed. The kernel keeps an MTU
	// only if it is set on an existing bridge, so [Ensure] sets it afterwards (net/bridge/br_if.c, br_mtu_auto_adjust).
	attrs.Name, attrs.HardwareAddr = c.Name, c.MAC
	if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err != nil {
		return nil, fmt.Errorf("create bridge %s: %w", c.Name, err)
	}
	return netlink.LinkByName(c.Name)
}

func ensureAddresses(link netlink.Link, c Config) (bool, error) {
	want := map[string]bool{}
	for _, b := range c.Blocks {
		want[netip.PrefixFrom(fabric.Gateway(b), b.Bits()).String()] = true
	}
	if c.ExtraAddr.IsValid() {
		want[netip.PrefixFrom(c.ExtraAddr, c.ExtraAddr.BitLen()).String()] = true
	}
	have, err := netlink.AddrList(link, netlink.FAMILY_V4)
	if err != nil {
		return false, fmt.Errorf("list addresses of bridge %s: %w", c.Name, err)
	}
	changed := false
	for _, a := range have {
		if want[a.IPNet.String()] {
			delete(want, a.IPNet.String())
			continue
		}
		if err := netlink.AddrDel(link, &a); err != nil {
			return changed, fmt.Errorf("remove address %s from bridge %s: %w", a.IPNet, c.Name, err)
		}
		changed = true
	}
	for w := range want {
		addr, err := netlink.ParseAddr(w)
		if err == nil {
			err = netlink.AddrReplace(link, addr)
		}
		if err != nil {
			return changed, fmt.Errorf("add address %s to bridge %s: %w", w, c.Name, err)
		}
		changed = true
	}
	return changed, nil
}
