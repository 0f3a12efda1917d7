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
	// To makes packets to this range use the main table, unless they are for this machine.
	To netip.Prefix
	// FromDevice makes packets that arrive on this device use [PodTable].
	FromDevice string
	// Unmarked makes packets without [BypassMark] use [PodTable].
	Unmarked bool
}

// kernelRule is one of the kernel's rules for a [Rule].
type kernelRule struct {
	Rule
	priority, table int
}

func (r Rule) kernelRules() []kernelRule {
	if !r.To.IsValid() {
		return []kernelRule{{r, rulePriority, PodTable}}
	}
	// The main table has an unreachable route for the range, and so for the machine's own address. The kernel's rule for
	// the local table may come too late: Cilium moves it to the priority 100.
	return []kernelRule{{r, rulePriority - 1, unix.RT_TABLE_LOCAL}, {r, rulePriority, unix.RT_TABLE_MAIN}}
}

func (r kernelRule) netlink() *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Priority, n.Protocol = netlink.FAMILY_V4, r.priority, Protocol
	n.Table, n.IifName = r.table, r.FromDevice
	if r.To.IsValid() {
		n.Dst = &net.IPNet{IP: r.To.Addr().AsSlice(), Mask: net.CIDRMask(r.To.Bits(), 32)}
	}
	if r.Unmarked {
		n.Invert, n.Mark, n.Mask = true, BypassMark, new(uint32(BypassMark))
	}
	return n
}

// EnsureRules makes these the only routing rules of netbridge. It returns the number of changes. It adds rules before
// it removes any, so that packets always find one.
func EnsureRules(want []Rule) (changes int, err error) {
	all, err := netlink.RuleList(netlink.FAMILY_V4)
	if err != nil && len(want) > 0 { // without the kernel's support, there are no rules to remove
		return 0, fmt.Errorf("list routing rules: %w", err)
	}
	var have, needed []kernelRule
	for _, n := range all {
		if n.Protocol != Protocol {
			continue
		}
		r := kernelRule{Rule{FromDevice: n.IifName, Unmarked: n.Mark == BypassMark}, n.Priority, n.Table}
		if n.Dst != nil {
			r.To, _ = netip.ParsePrefix(n.Dst.String())
		}
		have = append(have, r)
	}
	for _, r := range want {
		needed = append(needed, r.kernelRules()...)
	}
	for _, r := range needed {
		if slices.Contains(have, r) {
			continue
		}
		if err := netlink.RuleAdd(r.netlink()); err != nil {
			return changes, fmt.Errorf("add routing rule %+v: %w", r, err)
		}
		changes++
	}
	for _, r := range have {
		if slices.Contains(needed, r) {
			continue
		}
		if err := netlink.RuleDel(r.netlink()); err != nil {
			return changes, fmt.Errorf("remove routing rule %+v: %w", r, err)
		}
		changes++
	}
	return changes, nil
}
