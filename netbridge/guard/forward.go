package guard

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"
	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/xtables"
)

// Our accept rules are in the chains FORWARD and INPUT of iptables, which other programs share. A rule in our own table
// is not enough, because a drop in any table discards the packet.
const forward, input = "FORWARD", "INPUT"

// calicoDevices are the devices of Calico's pods. Calico itself accepts what its policies allow. So our rules can leave
// these out, and then open nothing, wherever Calico's own rule is, and also while it is missing.
const calicoDevices, calicoChain = "cali+", "cali-FORWARD"

// gate is our own chain, with one rule that accepts. iptables inserts by number, so another writer can make a rule land
// too early. Such a rule therefore jumps to the gate, which stays empty until a new listing has shown the rule's place.
const gate = Table

// An edit adds one of our rules to a chain, or deletes it.
type edit struct {
	program              *iptables.IPTables
	chain, match, target string
	// position counts from 1, or is one of the constants.
	position int
}

// empty creates the chain, or deletes all its rules.
const atEnd, remove, empty = 0, -1, -2

func (e edit) apply() error {
	args := strings.Fields(e.match + " -m comment --comment " + Table + " -j " + e.target)
	switch e.position {
	case empty:
		return e.program.ClearChain("filter", e.chain)
	case remove:
		return e.program.Delete("filter", e.chain, args...)
	case atEnd:
		return e.program.Append("filter", e.chain, args...)
	}
	return e.program.Insert("filter", e.chain, e.position, args...)
}

// applyEdits returns the number of rules that it has added to the shared chains.
func applyEdits(edits []edit) (added int, err error) {
	for _, e := range edits {
		if err := e.apply(); err != nil {
			return added, fmt.Errorf("change an accept rule in the %s chain of iptables: %w", e.chain, err)
		}
		if e.position >= atEnd && e.chain != gate {
			added++
		}
	}
	return added, nil
}

// ensureShared returns the number of added rules. If other writers keep it from finishing, the next check goes on.
func (g *Guard) ensureShared(r Rules) (added int, err error) {
	closesGate := func(e edit) bool { return e.position == empty }
	for range 4 {
		edits, _, listErr := g.planShared(r)
		n, err := applyEdits(edits)
		if added += n; err != nil || listErr != nil || !slices.ContainsFunc(edits, closesGate) {
			return added, errors.Join(listErr, err)
		}
	}
	return added, nil
}

// listShared returns a chain of iptables-nft, of iptables-legacy, or of both.
func listShared(name string) (chains []sharedChain, err error) {
	err = xtables.Each("filter", name, func(program *iptables.IPTables) error {
		lines, err := program.List("filter", name)
		if err != nil {
			// iptables cannot read a chain that nft has written. The agent's probe finds out whether it blocks DNS.
			if name == input && strings.Contains(err.Error(), "incompatible") {
				return nil
			}
			return err
		}
		c := parseChain(program, name, lines)
		for _, r := range c.rules {
			if _, listed := c.below[r.target]; !listed && (r.target == gate || r.leadsToPolicies()) {
				if lines, err = program.List("filter", r.target); err != nil {
					return err
				}
				c.below[r.target] = parseChain(program, r.target, lines).rules
			}
		}
		chains = append(chains, c)
		return nil
	})
	return chains, err
}

// planShared returns the edits that the shared chains need. awaited are the chains of other programs for which our
// rules wait.
func (g *Guard) planShared(r Rules) (edits []edit, awaited []string, err error) {
	if r.Bridge != "" {
		edits, err = planClient(r)
		return edits, nil, err
	}
	chains, err := listShared(forward)
	if err != nil {
		return nil, nil, err // the unread chain may have the CNI's rule
	}
	awaited = g.jumps.missing(chains)
	hasCalico := func(c sharedChain) bool { return c.below[calicoChain] != nil }
	calico := slices.ContainsFunc(chains, hasCalico) || hasCalicoTable()
	for _, c := range chains {
		var want []string
		switch {
		case len(awaited) > 0 && r.Relay:
			want = []string{"-i " + r.Device + " -o " + r.Device} // these packets concern no pod of this node
		case len(awaited) > 0:
		case calico && !hasCalico(c): // its drops hold from the other table, but it accepts nothing in this one
			want = []string{"-i " + r.Device, "-o " + r.Device}
		default:
			want = []string{"-i " + r.Device + " ! -o " + calicoDevices, "! -i " + calicoDevices + " -o " + r.Device}
		}
		edits = append(edits, c.planAfterOthers(want)...)
	}
	if !slices.ContainsFunc(chains, sharedChain.drops) {
		awaited = nil
	}
	return edits, awaited, nil
}

// hasCalicoTable reports whether Calico runs with nftables.
func hasCalicoTable() bool {
	_, err := new(nftables.Conn).ListTableOfFamily("calico", nftables.TableFamilyIPv4)
	return err == nil
}

// planClient is for a Nomad client, which has no CNI with policies. The rules in FORWARD also cover the packets between
// pods on the same bridge, which pass that chain with br_netfilter.
func planClient(r Rules) (edits []edit, err error) {
	chains, err := listShared(forward)
	for _, c := range chains {
		edits = append(edits, c.plan([]string{
			"-i " + r.Device, "-o " + r.Device, "-i " + r.Bridge,
			"-o " + r.Bridge + " -m conntrack --ctstate RELATED,ESTABLISHED",
		}, c.drops(), c.anywhere())...)
	}
	var queries []string
	if r.NameServer.IsValid() {
		for _, protocol := range []string{"udp", "tcp"} {
			queries = append(queries,
				fmt.Sprintf("-d %s/32 -i %s -p %s -m %[3]s --dport 53", r.NameServer.Addr(), r.Bridge, protocol))
		}
	}
	chains, inputErr := listShared(input)
	for _, c := range chains {
		edits = append(edits, c.plan(queries, c.drops() || slices.ContainsFunc(c.rules, sharedRule.decides), c.anywhere())...)
	}
	return edits, errors.Join(err, inputErr)
}

// removeShared deletes all our rules from the shared chains, and returns their number.
func removeShared() (n int, err error) {
	for _, name := range []string{forward, input} {
		chains, listErr := listShared(name)
		err = errors.Join(err, listErr)
		for _, c := range chains {
			edits := c.plan(nil, false, c.anywhere())
			_, editErr := applyEdits(edits)
			if editErr == nil && name == forward {
				editErr = c.program.ClearAndDeleteChain("filter", gate) // if it exists
			}
			if err = errors.Join(err, editErr); editErr == nil {
				n += len(edits)
			}
		}
	}
	return n, err
}
