package routes

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
)

// UnderlayMTU returns the MTU, in bytes, of the device that has the given address.
func UnderlayMTU(endpoint netip.Addr) (int, error) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return 0, fmt.Errorf("list this machine's addresses: %w", err)
	}
	for _, a := range addrs {
		if !a.IP.Equal(endpoint.AsSlice()) {
			continue
		}
		l, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil {
			return 0, fmt.Errorf("find the device of %s: %w", endpoint, err)
		}
		return l.Attrs().MTU, nil
	}
	return 0, fmt.Errorf("no device of this machine has the address %s", endpoint)
}

// DeviceNotFound reports whether the error means that the device does not exist.
func DeviceNotFound(err error) bool { return errors.As(err, &netlink.LinkNotFoundError{}) }

// Configure sets the device's MTU in bytes, enables the device, and makes the given address its only IPv4 address. This
// is safe while the device is in use. Configure also enables IP forwarding on this machine.
func Configure(link netlink.Link, mtu int, host netip.Addr) error {
	a := link.Attrs()
	if a.MTU != mtu {
		if err := netlink.LinkSetMTU(link, mtu); err != nil {
			return fmt.Errorf("set the MTU of %s to %d: %w", a.Name, mtu, err)
		}
	}
	if a.Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(link); err != nil {
			return fmt.Errorf("set %s up: %w", a.Name, err)
		}
	}
	if err := setAddress(link, host); err != nil {
		return err
	}
	return enableForwarding()
}

// setAddress gives the device a /32 address. It removes other addresses, because the kernel could choose them as source
// addresses.
func setAddress(link netlink.Link, host netip.Addr) error {
	name := link.Attrs().Name
	addrs, err := netlink.AddrList(link, netlink.FAMILY_V4)
	if err != nil {
		return fmt.Errorf("list the addresses of %s: %w", name, err)
	}
	found := false
	for _, a := range addrs {
		if ones, _ := a.Mask.Size(); a.IP.Equal(host.AsSlice()) && ones == 32 {
			found = true
			continue
		}
		if err := netlink.AddrDel(link, &a); err != nil {
			return fmt.Errorf("remove %s from %s: %w", a.IPNet, name, err)
		}
	}
	if found {
		return nil
	}
	if err := netlink.AddrReplace(link, &netlink.Addr{IPNet: ipnet(netip.PrefixFrom(host, 32))}); err != nil {
		return fmt.Errorf("add the address %s to %s: %w", host, name, err)
	}
	return nil
}

// enableForwarding lets the machine forward packets between pods and the overlay.
func enableForwarding() error {
	const file = "/proc/sys/net/ipv4/ip_forward"
	if now, err := os.ReadFile(file); err == nil && bytes.HasPrefix(now, []byte("1")) {
		return nil
	}
	if err := os.WriteFile(file, []byte("1"), 0); err != nil {
		return fmt.Errorf("enable IP forwarding: %w", err)
	}
	return nil
}
