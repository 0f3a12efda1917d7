package netlab

import (
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// RouterMTU is the MTU of the link between a [Router] and the outside.
const RouterMTU = 1400

// Router connects a private network to another namespace.
type Router struct {
	*NS
	lan   netip.Prefix
	ports int
}

// NewRouter creates a router whose private network is 192.168.N.0/24. Its address outside is 100.64.N.2.
func NewRouter(outside *NS, n int) *Router {
	outside.t.Helper()
	name := fmt.Sprint("router", n)
	r := &Router{NS: New(outside.t, name), lan: netip.MustParsePrefix(fmt.Sprintf("192.168.%d.0/24", n))}
	Join(r.NS, "wan", outside, name)
	outside.Run(fmt.Sprintf("ip link set %s mtu %d", name, RouterMTU))
	outside.Run(fmt.Sprintf("ip addr add 100.64.%d.1/30 dev %s", n, name))
	r.Run(fmt.Sprintf("ip link set wan mtu %d", RouterMTU))
	r.Run(fmt.Sprintf("ip addr add 100.64.%d.2/30 dev wan", n))
	r.Run(fmt.Sprintf("ip route add default via 100.64.%d.1", n))
	r.Run("ip link add lan up type bridge")
	r.Run(fmt.Sprintf("ip addr add %s/24 dev lan", r.lan.Addr().Next()))
	for _, ns := range []*NS{r.NS, outside} {
		ns.Must(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) })
	}
	return r
}

// Connect adds a namespace to the private network, and returns its address, which ends with the number.
func (r *Router) Connect(n *NS, number byte) netip.Addr {
	r.t.Helper()
	address, port := r.lan.Addr().As4(), fmt.Sprint("p", number)
	address[3] = number
	Join(n, "eth0", r.NS, port)
	r.Run("ip link set " + port + " master lan")
	n.Run(fmt.Sprintf("ip addr add %s/24 dev eth0", netip.AddrFrom4(address)))
	n.Run("ip route add default via " + r.lan.Addr().Next().String())
	return netip.AddrFrom4(address)
}

// Masquerade makes the router a NAT that lets only the private network begin a connection.
func (r *Router) Masquerade() {
	r.t.Helper()
	r.Run("iptables -t nat -A POSTROUTING -o wan -j MASQUERADE --random")
	r.Run("iptables -A FORWARD -i wan -m conntrack ! --ctstate ESTABLISHED,RELATED -j DROP")
	r.Run("iptables -A INPUT -i wan -p udp -j DROP")
	r.ChangePorts()
}

// ChangePorts makes the NAT forget its UDP flows, and use ports that it has not used before.
func (r *Router) ChangePorts() {
	r.t.Helper()
	r.ports++
	r.Run(fmt.Sprintf("iptables -t nat -I POSTROUTING -o wan -p udp -j MASQUERADE --to-ports %[1]d00-%[1]d99",
		200+r.ports))
	r.Must(func() error {
		var udp netlink.ConntrackFilter
		err := udp.AddProtocol(unix.IPPROTO_UDP)
		if err == nil {
			_, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, &udp)
		}
		return err
	})
}
