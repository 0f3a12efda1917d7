// Package hostdns lets VMs use the name servers of a Nomad client that has systemd-resolved.
//
// On such a client, /etc/resolv.conf names only a server on a loopback address, which a pod's network namespace does
// not have. Docker gives containers the servers behind it instead, and this package does the same for VMs.
package hostdns

import (
	"fmt"
	"net"
	"os"
	"regexp"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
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

// RedirectStub sends the traffic for systemd-resolved's address to an IPv4 name server. qemu's user network needs this,
// because it always asks the first server in /etc/resolv.conf.
//
// The caller must be in the pod's network namespace. The queries come from the pod's address, so NetworkPolicies apply.
// The rules are in the kernel, and work while the agent is down. RedirectStub is idempotent.
func RedirectStub(server net.IP) error {
	const ipSource, ipDest = 12, 16 // offsets in the IPv4 header
	match := func(offset uint32, prefix []byte, action ...expr.Any) []expr.Any {
		return append([]expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(len(prefix))},
			&expr.Cmp{Register: 1, Data: prefix},
		}, action...)
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "nomad-kubelet-dns"})
	conn.FlushTable(table)
	add := func(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority, rule []expr.Any) {
		chain := &nftables.Chain{Table: table, Name: name, Type: nftables.ChainTypeNAT, Hooknum: hook, Priority: priority}
		conn.AddRule(&nftables.Rule{Table: table, Chain: conn.AddChain(chain), Exprs: rule})
	}
	add("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest, match(ipDest, net.ParseIP(stubAddress).To4(),
		&expr.Immediate{Register: 1, Data: server.To4()},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}))
	add("postrouting", nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource,
		match(ipDest, server.To4(), match(ipSource, []byte{127}, &expr.Masq{})...))
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write rules (nftables, type nat): %w", err)
	}
	// The kernel routes a query while it still has a loopback address as its source. This setting exposes nothing,
	// because qemu forwards the guest's ports on all addresses of the pod anyway.
	return os.WriteFile("/proc/sys/net/ipv4/conf/all/route_localnet", []byte("1"), 0)
}
