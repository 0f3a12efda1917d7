// Package packetlab sends single packets through the firewall of a network namespace. The kernel forwards a packet from
// a tun device before the write returns, so a test needs no timeout to see that it was dropped.
package packetlab

import (
	"encoding/binary"
	"net/netip"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// Bridge is the device of the addresses in Local. All others are behind a second device.
const Bridge = "nbr0"

// Local is the range of the pods.
var Local = netip.MustParsePrefix("10.1.0.0/24")

// Packet is the first packet of a connection with TCP, UDP, SCTP or ICMP.
type Packet struct {
	From, To netip.AddrPort
	Protocol uint8
}

// Device is a tun device.
type Device struct {
	t  testing.TB
	fd int
}

// NewDevice creates a device that lasts until the test ends.
func NewDevice(t testing.TB, ns *netlab.NS, name string) Device {
	d := Device{t: t}
	ns.Must(func() (err error) {
		if d.fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
			return err
		}
		request, _ := unix.NewIfreq(name) // fails only for a long name
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		return unix.IoctlIfreq(d.fd, unix.TUNSETIFF, request)
	})
	t.Cleanup(func() { unix.Close(d.fd) })
	ns.Run("sysctl net.ipv4.conf." + name + ".rp_filter=0 net.ipv4.conf." + name + ".send_redirects=0")
	ns.Run("tc qdisc add dev " + name + " root noqueue")
	ns.Run("ip link set " + name + " up")
	return d
}

// Send passes a packet with an IP identification to the kernel.
func (d Device) Send(p Packet, id uint16) {
	const size, header = 52, 20
	order, b := binary.BigEndian, make([]byte, size)
	b[0], b[3], b[8], b[9] = 0x45, size, 64, p.Protocol
	order.PutUint16(b[4:], id)
	copy(b[12:], append(p.From.Addr().AsSlice(), p.To.Addr().AsSlice()...))
	var sum uint32
	for i := 0; i < header; i += 2 {
		sum += uint32(order.Uint16(b[i:]))
	}
	sum = sum&0xffff + sum>>16
	order.PutUint16(b[10:], ^uint16(sum+sum>>16))
	inner := b[header:]
	order.PutUint32(inner, uint32(p.From.Port())<<16|uint32(p.To.Port()))
	switch p.Protocol {
	case unix.IPPROTO_TCP:
		inner[12], inner[13] = 5<<4, 2 // SYN
	case unix.IPPROTO_UDP:
		inner[5] = byte(len(inner))
	case unix.IPPROTO_SCTP:
		inner[12], inner[15], inner[19] = 1, 20, 1 // INIT
	case unix.IPPROTO_ICMP:
		inner[0], inner[1] = 8, 0 // echo request
		// The identifier tells connections apart. Linux 6.18 drops the second of two queued packets that begin the same one.
		order.PutUint16(inner[4:], p.From.Port())
	}
	if _, err := unix.Write(d.fd, b); err != nil {
		d.t.Error(err)
	}
}

// Receive returns the identification of the next IPv4 packet that has left through the device. It does not wait.
func (d Device) Receive() (id uint16, found bool) {
	for b := make([]byte, 1500); ; {
		if _, err := unix.Read(d.fd, b); err != nil {
			return 0, false
		} else if b[0]>>4 == 4 {
			return binary.BigEndian.Uint16(b[4:]), true
		}
	}
}

// Router forwards between the pods and the world.
type Router struct {
	mu sync.Mutex
	// devices has the bridge under true.
	devices map[bool]Device
}

// NewRouter makes a new namespace a router.
func NewRouter(t testing.TB, ns *netlab.NS) *Router {
	netlab.RequireRoot(t, "ip", "tc", "sysctl")
	ns.Run("sysctl net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.all.send_redirects=0 " +
		"net.netfilter.nf_conntrack_checksum=0")
	r := &Router{devices: map[bool]Device{true: NewDevice(t, ns, Bridge), false: NewDevice(t, ns, "uplink")}}
	ns.Run("ip route add " + Local.String() + " dev " + Bridge)
	ns.Run("ip route add default dev uplink")
	return r
}

// Passes reports whether the router forwards a packet.
func (r *Router) Passes(p Packet) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.devices[Local.Contains(p.From.Addr())].Send(p, 0)
	_, arrived := r.devices[Local.Contains(p.To.Addr())].Receive()
	return arrived
}
