package guard

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/xtables"
)

// Our accept rules are in the chains FORWARD and INPUT of iptables, which other programs share. A rule in our own table
// is not enough, because a drop in any table discards the packet.
const forward, input = "FORWARD", "INPUT"

// calicoDevices are the devices of Calico's pods. Calico itself accepts what its policies allow. So our rules can leave
// these out, and then open nothing, wherever Calico's own rule is, and also while it is missing.
const calicoDevices = "cali+"

// An edit adds one of our rules to a shared chain, or deletes it.
type edit struct {
	program *iptables.IPTables
	chain   string
	match   string
	// position counts from 1, or is one of the constants.
	position int
}

const atEnd, remove = 0, -1

func (e edit) apply() error {
	args := strings.Fields(e.match + " -m comment --comment " + Table + " -j ACCEPT")
	switch e.position {
	case remove:
		return e.program.Delete("filter", e.chain, args...)
	case atEnd:
		return e.program.Append("filter", e.chain, args...)
	}
	return e.program.Insert("filter", e.chain, e.position, args...)
}

// applyEdits returns the number of added rules.
func applyEdits(edits []edit) (added int, err error) {
	for _, e := range edits {
		if err := e.apply(); err != nil {
			return added, fmt.Errorf("change an accept rule in the %s chain of iptables: %w", e.chain, err)
		}
		if e.position != remove {
			added++
		}
	}
	return added, nil
}

// listShared returns a chain of iptables-nft, of iptables-legacy, or of both.
func listShared(name string) (chains []sharedChain, err error) {
	err = xtables.Each("filter", name, func(program *iptables.IPTables) error {
		lines, err := program.List("filter", name)
		if err == nil {
			chains = append(chains, parseChain(program, name, lines))
		}
		return err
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
	want := []string{"-i " + r.Device + " ! -o " + calicoDevices, "! -i " + calicoDevices + " -o " + r.Device}
	if awaited = g.jumps.missing(chains); len(awaited) > 0 {
		if want = nil; r.Relay {
			want = []string{"-i " + r.Device + " -o " + r.Device} // these packets concern no pod of this node
		}
	}
	if !slices.ContainsFunc(chains, sharedChain.drops) {
		awaited = nil
	}
	for _, c := range chains {
		edits = append(edits, c.plan(want, c.drops(), c.afterOthers())...)
	}
	return edits, awaited, nil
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
			if err = errors.Join(err, editErr); editErr == nil {
				n += len(edits)
			}
		}
	}
	return n, err
}
