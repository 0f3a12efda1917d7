package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// rulePriority puts the rules before those of the cluster's CNI. The CNIs of clouds route the packets of a pod by their
// source address, to the network interface that has this address.
const rulePriority = 76

// Rule is a routing rule (ip-rule(8)). Exactly one field is set.
type Rule struct {
	// To makes packets to this range use the main table.
	To netip.Prefix
	// FromDevice makes packets that arrive on this device use [PodTable].
	FromDevice string
	// Unmarked makes packets without [BypassMark] use [PodTable].
	Unmarked bool
}

func (r Rule) netlink() *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Priority, n.Protocol = netlink.FAMILY_V4, rulePriority, Protocol
	n.Table, n.IifName = PodTable, r.FromDevice
	if r.To.IsValid() {
		n.Table, n.Dst = unix.RT_TABLE_MAIN, &net.IPNet{IP: r.To.Addr().AsSlice(), Mask: net.CIDRMask(r.To.Bits(), 32)}
	}
	if r.Unmarked {
		n.Invert, n.Mark, n.Mask = true, BypassMark, new(uint32(BypassMark))
	}
	return n
}

// EnsureRules makes these the only routing rules of netbridge. It returns the number of changes.
func EnsureRules(want []Rule) (changes int, err error) {
	all, err := netlink.RuleList(netlink.FAMILY_V4)
	if err != nil && len(want) > 0 { // without the kernel's support, there are no rules to remove
		return 0, fmt.Errorf("list routing rules: %w", err)
	}
	var have []Rule
	for _, n := range all {
		if n.Protocol != Protocol {
			continue
		}
		r := Rule{FromDevice: n.IifName, Unmarked: n.Mark == BypassMark}
		if n.Dst != nil {
			r.To, _ = netip.ParsePrefix(n.Dst.String())
		}
		if have = append(have, r); slices.Contains(want, r) {
			continue
		}
		if err := netlink.RuleDel(r.netlink()); err != nil {
			return changes, fmt.Errorf("remove routing rule %+v: %w", r, err)
		}
		changes++
	}
	for _, r := range want {
		if slices.Contains(have, r) {
			continue
		}
		if err := netlink.RuleAdd(r.netlink()); err != nil {
			return changes, fmt.Errorf("add routing rule %+v: %w", r, err)
		}
		changes++
	}
	return changes, nil
}
