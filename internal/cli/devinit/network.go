//go:build linux

package devinit

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// uplink is the device that connects the container to Docker's bridge.
const uplink = "eth0"

// closeNetwork refuses all connections from outside, except those that Docker passes on to the published ports. Other
// containers on the bridge could otherwise reach host ports, node ports, and with a route, all pods.
func closeNetwork(ports []devspec.Published) error {
	link, err := netlink.LinkByName(uplink)
	if err != nil {
		return err
	}
	addresses, err := netlink.AddrList(link, netlink.FAMILY_V4)
	if err != nil {
		return err
	}
	routes, err := netlink.RouteList(link, netlink.FAMILY_V4)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(routes, func(r netlink.Route) bool { return r.Gw != nil })
	if i < 0 || len(addresses) == 0 {
		return errors.New(uplink + " has no IPv4 address or no gateway")
	}
	own, err := netip.ParsePrefix(addresses[0].IPNet.String())
	if err != nil {
		return err
	}
	gateway, _ := netip.AddrFromSlice(routes[i].Gw.To4())
	return firewall(own, gateway, ports).Write()
}

// firewall returns the table of closeNetwork. own is the container's address, with the length of its subnet.
func firewall(own netip.Prefix, gateway netip.Addr, ports []devspec.Published) nftrule.Table {
	all, accept, drop := nftrule.All, nftrule.Accept(), nftrule.Drop()
	outside := []nftrule.Rule{
		all(nftrule.NotFrom(uplink), accept),
		all(nftrule.State(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept),
		all(nftrule.Protocol(unix.IPPROTO_ICMPV6), accept),
		all(nftrule.IPv4(), nftrule.Source.Within(own), nftrule.Source.IsNot(gateway), drop),
	}
	var inside []nftrule.Rule
	for _, p := range ports {
		port := nftrule.Port(unix.IPPROTO_TCP, uint16(p.Entry))
		outside = append(outside, all(nftrule.IPv4(), nftrule.Destination.Is(own.Addr()), port, accept))
		inside = append(inside, all(nftrule.NotFrom(uplink), port, drop))
	}
	return nftrule.Table{Family: nftables.TableFamilyINet, Name: "container", Chains: []nftrule.Chain{
		// This chain runs after connection tracking, and before the NAT of host ports and node ports.
		{Name: "outside", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPrerouting,
			Priority: nftables.ChainPriorityMangle, Policy: new(nftables.ChainPolicyDrop), Rules: outside},
		{Name: "inside", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookInput,
			Priority: nftables.ChainPriorityFilter, Rules: inside},
	}}
}

// forward passes the connections of a published port on to the loopback device. A NAT rule would need route_localnet,
// which exposes all other ports there.
func forward(p devspec.Published) error {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: p.Entry})
	if err != nil {
		return err
	}
	go func() {
		for {
			conn, err := l.AcceptTCP()
			if err != nil { // too many open files
				time.Sleep(100 * time.Millisecond)
				continue
			}
			go splice(conn, p.Port)
		}
	}()
	return nil
}

func splice(outer *net.TCPConn, port int) {
	defer outer.Close()
	inner, err := net.DialTCP("tcp4", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		return // the component does not run
	}
	defer inner.Close()
	pass := func(to, from *net.TCPConn) {
		if _, err := io.Copy(to, from); err != nil {
			to.Close()
			from.Close()
		}
		to.CloseWrite()
	}
	var wg sync.WaitGroup
	wg.Go(func() { pass(inner, outer) })
	pass(outer, inner)
	wg.Wait()
}
