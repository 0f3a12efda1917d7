package doctor

import (
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// link is a network device.
type link struct {
	name, kind, mac string
	mtu             int
	// addrs are the IPv4 addresses with their prefix lengths.
	addrs []netip.Prefix
	// vni and port are set for VXLAN devices.
	vni, port int
}

// route is a route in the main table. The doctor ignores default routes, and routes that netbridge or the kernel added.
type route struct {
	dst netip.Prefix
	dev string
}

// host has the network configuration of the machine.
type host struct {
	links  []link
	routes []route
	// sockets are the UDP ports in use.
	sockets map[int]bool
}

func (h host) link(name string) (link, bool) {
	for _, l := range h.links {
		if l.name == name {
			return l, true
		}
	}
	return link{}, false
}

// linkWithAddr returns the device that has the address.
func (h host) linkWithAddr(a netip.Addr) (link, bool) {
	for _, l := range h.links {
		for _, p := range l.addrs {
			if p.Addr() == a {
				return l, true
			}
		}
	}
	return link{}, false
}

func inspectHost() (host, error) {
	var h host
	links, err := netlink.LinkList()
	if err != nil {
		return h, fmt.Errorf("list devices: %w", err)
	}
	names := map[int]string{}
	for _, l := range links {
		a := l.Attrs()
		names[a.Index] = a.Name
		found := link{name: a.Name, kind: l.Type(), mac: a.HardwareAddr.String(), mtu: a.MTU}
		switch v := l.(type) {
		case *netlink.Vxlan:
			found.vni, found.port = v.VxlanId, v.Port
		case *netlink.Tuntap:
			// Userspace WireGuard appears as a tun device. Recognize it by its control socket.
			if _, err := os.Stat("/var/run/wireguard/" + a.Name + ".sock"); err == nil {
				found.kind = fabric.BackendWireGuard
			}
		}
		addrs, err := netlink.AddrList(l, netlink.FAMILY_V4)
		if err != nil {
			return h, fmt.Errorf("list the addresses of %s: %w", a.Name, err)
		}
		for _, x := range addrs {
			if p, ok := prefix(x.IP, x.Mask); ok {
				found.addrs = append(found.addrs, p)
			}
		}
		h.links = append(h.links, found)
	}
	filter := &netlink.Route{Table: unix.RT_TABLE_MAIN}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, filter, netlink.RT_FILTER_TABLE)
	if err != nil {
		return h, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		if r.Dst == nil || r.Protocol == overlay.Protocol || r.Protocol == unix.RTPROT_KERNEL {
			continue
		}
		if p, ok := prefix(r.Dst.IP, r.Dst.Mask); ok && p.Bits() > 0 {
			h.routes = append(h.routes, route{p.Masked(), names[r.LinkIndex]})
		}
	}
	h.sockets, err = udpPorts("/proc/net/udp")
	return h, err
}

func prefix(ip net.IP, mask net.IPMask) (netip.Prefix, bool) {
	a, ok := netip.AddrFromSlice(ip)
	a = a.Unmap()
	if !ok || !a.Is4() {
		return netip.Prefix{}, false
	}
	ones, _ := mask.Size()
	return netip.PrefixFrom(a, ones), true
}
