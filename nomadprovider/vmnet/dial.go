package vmnet

import (
	"context"
	"net"
	"net/netip"
	"strconv"
)

// DialAddress returns the address (host:port) to dial from a pod's network namespace. If the pod is a VM, it replaces
// a loopback address with the pod's address, so that the connection reaches the guest. Other addresses stay the same.
func DialAddress(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil || !loopback(host) {
		return address
	}
	// Only VM pods have this bridge. Check for it first, which is cheaper than findUplink.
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

// DialLocal connects to a port on the pod's localhost. Like containerd, it tries IPv6 if IPv4 fails. If the pod is a
// VM, DialLocal connects to the guest.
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
