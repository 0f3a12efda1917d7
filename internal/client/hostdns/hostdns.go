// Package hostdns lets VMs use the name servers of a Nomad client that has systemd-resolved.
//
// On such a client, /etc/resolv.conf names only a server on a loopback address, which a pod's network namespace does
// not have. Docker gives containers the servers behind it instead, and this package does the same for VMs.
package hostdns

import (
	"net"
	"net/netip"
	"os"
	"regexp"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

const (
	systemFile   = "/etc/resolv.conf"
	upstreamFile = "/run/systemd/resolve/resolv.conf"
	stubAddress  = "127.0.0.53"
)

var nameServer = regexp.MustCompile(`(?m)^nameserver[ \t]+(\S+)`)

// File returns the resolv.conf for pods. stub is true if the client's first name server is systemd-resolved.
func File() (path string, stub bool) {
	text, _ := os.ReadFile(systemFile) // a missing file names no server
	if first := nameServer.FindSubmatch(text); first == nil || string(first[1]) != stubAddress {
		return systemFile, false
	}
	if _, err := os.Stat(upstreamFile); err != nil {
		return systemFile, false
	}
	return upstreamFile, true
}

// Servers returns the name servers in [File].
func Servers() (servers []netip.Addr) {
	path, _ := File()
	text, _ := os.ReadFile(path) // a missing file names no server
	for _, match := range nameServer.FindAllSubmatch(text, -1) {
		if address, err := netip.ParseAddr(string(match[1])); err == nil {
			servers = append(servers, address)
		}
	}
	return servers
}

// RedirectStub sends the traffic for systemd-resolved's address to an IPv4 name server. qemu's user network needs this,
// because it always asks the first server in /etc/resolv.conf.
//
// The caller must be in the pod's network namespace. The queries come from the pod's address, so NetworkPolicies apply.
// The rules are in the kernel, and work while the agent is down. RedirectStub is idempotent.
func RedirectStub(server net.IP) error {
	address, _ := netip.AddrFromSlice(server.To4()) // the kernel refuses an empty one
	redirect := append(nftrule.Destination.Is(netip.MustParseAddr(stubAddress)),
		&expr.Immediate{Register: 1, Data: address.AsSlice()},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1})
	masquerade := nftrule.All(nftrule.Destination.Is(address),
		nftrule.Source.Within(netip.MustParsePrefix("127.0.0.0/8")), nftrule.Masquerade())
	table := nftrule.Table{Family: nftables.TableFamilyIPv4, Name: "nomad-kubelet-dns", Chains: []nftrule.Chain{
		{Name: "output", Type: nftables.ChainTypeNAT, Hook: nftables.ChainHookOutput,
			Priority: nftables.ChainPriorityNATDest, Rules: []nftrule.Rule{redirect}},
		{Name: "postrouting", Type: nftables.ChainTypeNAT, Hook: nftables.ChainHookPostrouting,
			Priority: nftables.ChainPriorityNATSource, Rules: []nftrule.Rule{masquerade}},
	}}
	if err := table.Write(); err != nil {
		return err
	}
	// The kernel routes a query while it still has a loopback address as its source. This setting exposes nothing,
	// because qemu forwards the guest's ports on all addresses of the pod anyway.
	return os.WriteFile("/proc/sys/net/ipv4/conf/all/route_localnet", []byte("1"), 0)
}
