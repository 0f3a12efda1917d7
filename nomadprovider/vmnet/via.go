package vmnet

import (
	"context"
	"net"
	"net/netip"
	"strconv"
)

// DialAddress translates an address (host:port) for a caller in a pod's network namespace. In the pod of a VM, it
// replaces a loopback address by the pod's address, which the guest has. It does not change other addresses.
func DialAddress(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil || !loopback(host) {
		return address
	}
	// Most pods have no bridge, and this check is cheaper than findUplink.
	if _, err := net.InterfaceByName(bridgeName); err != nil {
		return address
	}
	up, err := findUplink()
	if err != nil {
		return address
	}
	return net.JoinHostPort(up.address.Addr().String(), port)
}

func loopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && a.IsLoopback()
}

// DialLocal connects to a port on the loopback of the pod, first by IPv4, then by IPv6, like the kubelet's runtimes. In
// the pod of a VM, it connects to the guest.
func DialLocal(ctx context.Context, port int) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp4", DialAddress(net.JoinHostPort("127.0.0.1", strconv.Itoa(port))))
	if err != nil {
		if six, err6 := d.DialContext(ctx, "tcp6", net.JoinHostPort("::1", strconv.Itoa(port))); err6 == nil {
			return six, nil
		}
	}
	return conn, err
}
