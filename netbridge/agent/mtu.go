package agent

import (
	"cmp"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/wireguard"
)

const (
	// probeWait is how long a router has to report that a packet was too large.
	probeWait = 300 * time.Millisecond
	// maxProbes limits the probes of one path. Each probe can find one narrower link.
	maxProbes = 5
	// udpHeaders is the size of the IPv4 header and the UDP header.
	udpHeaders = 28
	// minPathMTU leaves the smallest MTU that a node record may have.
	minPathMTU = 1280 + wireguard.Overhead
)

// underlayMTU returns the size of the largest packet that this machine can send to the others. It is the fabric's
// setting, or else what a Nomad client finds on its path to the relay. It is at most the MTU of the machine's device.
func (a *Agent) underlayMTU(s fabric.Settings) (int, error) {
	mtu, err := routes.UnderlayMTU(a.endpoint)
	if err != nil || s.MTU != 0 || s.Relay.ID == "" || a.store == nil {
		return min(mtu, cmp.Or(s.MTU, mtu)), err
	}
	// Never raise the value, because a lost ICMP message looks like a wider path.
	a.pathMTU = min(mtu, cmp.Or(a.pathMTU, mtu))
	if found, err := probeMTU(s.Relay.Endpoint); err != nil {
		a.Log.Warn("detecting the MTU of the path to the relay failed", "error", err)
	} else {
		a.pathMTU = min(a.pathMTU, found)
	}
	if a.pathMTU < minPathMTU {
		a.Log.Warn("the path to the relay is too narrow, packets are fragmented", "mtu", a.pathMTU, "needed", minPathMTU)
		a.pathMTU = minPathMTU
	}
	return min(mtu, a.pathMTU), nil
}

// probeMTU returns the MTU of the path to the relay (RFC 1191). It sends packets that must not be fragmented, and reads
// what the kernel has learned from the routers' ICMP messages. WireGuard ignores these packets.
func probeMTU(to netip.AddrPort) (int, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO); err != nil {
		return 0, err
	}
	mtu := 0
	for range maxProbes {
		// Connect again, so that the socket has the current route.
		if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}); err != nil {
			return 0, fmt.Errorf("connect to %s: %w", to, err)
		}
		now, err := unix.GetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU)
		if err != nil || now == mtu {
			return mtu, err
		}
		mtu = now
		_, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR) // clears the error of the previous probe
		_, _ = unix.Write(fd, make([]byte, mtu-udpHeaders))           // after an error, the MTU stays as it is
		time.Sleep(probeWait)
	}
	return mtu, nil
}
