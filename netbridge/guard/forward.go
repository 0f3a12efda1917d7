package guard

import (
	"errors"
	"fmt"
	"strings"

	"github.com/coreos/go-iptables/iptables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/xtables"
)

// ensureForward adds accept rules for the pod network to the FORWARD chain of iptables. They are needed only if that
// chain drops packets, for example on a machine with Docker. An accept rule in our own table is not enough, because a
// drop in any table discards the packet.
//
// The rules also cover packets between pods on the same bridge. With Docker, such packets go through FORWARD, too
// (br_netfilter).
func ensureForward(r Rules) (int, error) {
	rules, listErr := missingForward(r)
	for i, rule := range rules {
		if err := rule.program.Insert("filter", "FORWARD", 1, rule.args...); err != nil {
			return i, errors.Join(listErr, fmt.Errorf("add accept rule to the FORWARD chain of iptables: %w", err))
		}
	}
	return len(rules), listErr
}

// forwardRule is a rule for the FORWARD chain of iptables-nft or iptables-legacy.
type forwardRule struct {
	program *iptables.IPTables
	args    []string
}

// missingForward returns the accept rules that the FORWARD chains need and do not have. A chain that does not drop
// packets needs none.
func missingForward(r Rules) (missing []forwardRule, err error) {
	want := [][]string{{"-i", r.Device}, {"-o", r.Device}}
	if r.Bridge != "" {
		want = append(want, []string{"-i", r.Bridge},
			[]string{"-o", r.Bridge, "-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED"})
	}
	err = xtables.Each("filter", "FORWARD", func(ipt *iptables.IPTables) error {
		rules, err := ipt.List("filter", "FORWARD")
		if err != nil || !drops(rules) {
			return err
		}
		for _, w := range want {
			rule := append(w, "-m", "comment", "--comment", "netbridge", "-j", "ACCEPT")
			exists, err := ipt.Exists("filter", "FORWARD", rule...)
			if err != nil {
				return err
			}
			if !exists {
				missing = append(missing, forwardRule{ipt, rule})
			}
		}
		return nil
	})
	return missing, err
}

// drops reports whether iptables' FORWARD chain, with the given rules, may drop or reject packets.
func drops(rules []string) bool {
	for _, r := range rules {
		if strings.HasPrefix(r, "-P FORWARD") && !strings.HasSuffix(r, "ACCEPT") {
			return true
		}
		if strings.HasSuffix(r, "-j DROP") || strings.Contains(r, "-j REJECT") {
			return true
		}
	}
	return false
}

// removeForward deletes the rules that have netbridge's comment.
func removeForward() (n int, err error) {
	err = xtables.Each("filter", "FORWARD", func(ipt *iptables.IPTables) error {
		rules, err := ipt.List("filter", "FORWARD")
		for _, r := range rules {
			if !strings.Contains(r, "--comment netbridge ") {
				continue
			}
			if err := ipt.Delete("filter", "FORWARD", strings.Fields(r)[2:]...); err != nil {
				return err
			}
			n++
		}
		return err
	})
	return n, err
}
