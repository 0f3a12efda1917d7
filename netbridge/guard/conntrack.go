package guard

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// deleteMasqueraded deletes the conntrack entries of connections that were wrongly masqueraded while our rules were
// missing. The next packet of each connection then creates a correct entry.
func deleteMasqueraded(r Rules) (uint, error) {
	n, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, masqueraded{r})
	if err != nil {
		return n, fmt.Errorf("delete conntrack entries with a wrong source address: %w", err)
	}
	return n, nil
}

// masqueraded is a conntrack filter. It matches connections that were masqueraded although both ends are in the pod
// network. Other programs' NAT rules can masquerade these connections while our rules are missing.
type masqueraded struct{ r Rules }

func (m masqueraded) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	// Replies come from the real destination. f.Forward.DstIP may be only the address of a Kubernetes Service.
	src, dst := address(f.Forward.SrcIP), address(f.Reverse.SrcIP)
	if address(f.Reverse.DstIP) == src || dst == src {
		return false
	}
	burst := func(a netip.Addr) bool { return m.r.Burst.Contains(a) || m.r.Host.Contains(a) }
	cluster := func(a netip.Addr) bool {
		for _, c := range m.r.Cluster {
			if c.Contains(a) {
				return true
			}
		}
		return false
	}
	return burst(src) && (burst(dst) || cluster(dst)) || cluster(src) && burst(dst)
}

func address(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
