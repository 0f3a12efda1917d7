package vmnet

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	bridgeName = "vmbr0"
	tapName    = vmspec.Tap
	// table is the ID of the routing table that has the route to the guest. A routing rule with the priority
	// rulePriority makes the kernel look at this table before the main table.
	table        = 217
	rulePriority = 100
)

// self is the source address for connections from the pod's network namespace to the guest. It is a link-local address
// that does not conflict with well-known ones, such as 169.254.169.254.
var self = netip.MustParseAddr("169.254.217.1")

// Connect attaches the guest to the pod's network device, so that the guest receives the pod's traffic. It also creates
// the tap device for qemu. Connect is idempotent.
//
// The caller must be in the pod's network namespace, and needs CAP_NET_ADMIN, CAP_NET_RAW and /dev/net/tun.
func Connect(guest net.HardwareAddr) error {
	up, err := findUplink()
	if err != nil {
		return err
	}
	mtu := up.link.Attrs().MTU
	bridge, err := makeBridge(bridgeMAC(guest), mtu)
	if err != nil {
		return fmt.Errorf("create bridge %s: %w", bridgeName, err)
	}
	// Write the rules before attaching devices to the bridge. Otherwise the bridge would forward unfiltered traffic.
	if err := writeRules(up.link.Attrs().Name, up.address.Addr(), guest, bridgeMAC(guest)); err != nil {
		return fmt.Errorf("write rules for the bridge (nftables, family bridge): %w", err)
	}
	tap, err := makeTap(mtu)
	if err != nil {
		return fmt.Errorf("create %s (/dev/net/tun): %w", tapName, err)
	}
	if err := routeToGuest(up, bridge); err != nil {
		return fmt.Errorf("route the pod's address to the guest: %w", err)
	}
	for _, l := range []netlink.Link{tap, up.link} {
		if err := addPort(l, bridge); err != nil {
			return fmt.Errorf("add %s to %s: %w", l.Attrs().Name, bridgeName, err)
		}
	}
	if err := announce(up.link.Attrs().Index, up.address.Addr(), guest); err != nil {
		return fmt.Errorf("announce the guest: %w", err)
	}
	return nil
}

// bridgeMAC derives the bridge's MAC address from the guest's MAC address, by changing one bit.
func bridgeMAC(guest net.HardwareAddr) net.HardwareAddr {
	mac := slices.Clone(guest)
	mac[0] ^= 0x04
	return mac
}

// makeBridge creates or updates the bridge, and gives it the link-local IP address [self].
func makeBridge(mac net.HardwareAddr, mtu int) (netlink.Link, error) {
	link, err := find(bridgeName)
	if err == nil && link == nil {
		attrs := netlink.NewLinkAttrs()
		// Set the MAC address explicitly. Otherwise it can change when a device is attached to the bridge or detached.
		attrs.Name, attrs.HardwareAddr = bridgeName, mac
		if err = netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: new(false)}); err == nil {
			link, err = find(bridgeName)
		}
	}
	if err != nil {
		return nil, err
	}
	addr := &netlink.Addr{IPNet: netlink.NewIPNet(self.AsSlice()), Scope: unix.RT_SCOPE_LINK}
	return link, errors.Join(netlink.LinkSetHardwareAddr(link, mac), netlink.AddrReplace(link, addr), setUp(link, mtu))
}

// makeTap creates the tap. It is persistent, so it keeps its configuration when the VM restarts.
func makeTap(mtu int) (netlink.Link, error) {
	link, err := find(tapName)
	if err == nil && link == nil {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = tapName
		tap := &netlink.Tuntap{
			LinkAttrs: attrs, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR, Queues: 1,
		}
		if err = netlink.LinkAdd(tap); err == nil {
			for _, f := range tap.Fds {
				err = errors.Join(err, f.Close())
			}
			if err == nil {
				link, err = find(tapName)
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return link, setUp(link, mtu)
}

// find returns the network device with the given name. It returns nil, nil if the device does not exist.
func find(name string) (netlink.Link, error) {
	link, err := netlink.LinkByName(name)
	if none := (netlink.LinkNotFoundError{}); errors.As(err, &none) {
		return nil, nil
	}
	return link, err
}

func setUp(link netlink.Link, mtu int) error {
	return errors.Join(netlink.LinkSetMTU(link, mtu), netlink.LinkSetUp(link))
}

// routeToGuest makes the kernel send packets for the pod's address to the guest, instead of delivering them locally.
//
// After this, only the guest can connect to other hosts. Other processes in the pod's network namespace cannot, because
// the replies would go to the guest.
func routeToGuest(up *uplink, bridge netlink.Link) error {
	address := up.address.Addr()
	for _, r := range []*netlink.Route{
		{Dst: netlink.NewIPNet(address.AsSlice()), LinkIndex: bridge.Attrs().Index, Src: self.AsSlice(),
			Scope: unix.RT_SCOPE_LINK, Table: table},
		{Dst: &net.IPNet{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, Type: unix.RTN_UNREACHABLE, Table: table},
	} {
		if err := netlink.RouteReplace(r); err != nil {
			return err
		}
	}
	rule := netlink.NewRule()
	rule.Family, rule.Priority, rule.Table = netlink.FAMILY_V4, rulePriority, table
	if err := netlink.RuleAdd(rule); err != nil && !errors.Is(err, syscall.EEXIST) {
		return err
	}
	local := &netlink.Route{
		Dst: netlink.NewIPNet(address.AsSlice()), LinkIndex: up.link.Attrs().Index, Type: unix.RTN_LOCAL,
		Scope: unix.RT_SCOPE_HOST, Table: unix.RT_TABLE_LOCAL,
	}
	if err := netlink.RouteDel(local); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

// addPort attaches a device to the pod's bridge, with MAC learning off. The network outside the pod can send the
// guest's own broadcasts back (hairpin mode). With learning on, the bridge would conclude that the guest is outside the
// pod.
func addPort(link, bridge netlink.Link) error {
	if link.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := netlink.LinkSetMaster(link, bridge); err != nil {
			return err
		}
	}
	return netlink.LinkSetLearning(link, false)
}

// announce tells the network that the pod's address now has the guest's MAC. It sends an ARP announcement, as defined
// in RFC 5227.
func announce(index int, address netip.Addr, guest net.HardwareAddr) error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	ip := address.AsSlice()
	frame := bytes.Join([][]byte{
		bytes.Repeat([]byte{0xff}, 6), guest, {0x08, 0x06}, // Ethernet
		{0, 1, 0x08, 0, 6, 4, 0, 1}, guest, ip, make([]byte, 6), ip, // ARP: Ethernet, IPv4, request
	}, nil)
	return unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: index})
}
