package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/coreos/go-iptables/iptables"
	"github.com/hashicorp/go-hclog"
	"sigs.k8s.io/knftables"
)

// Guard is the only writer of its nftables table. Only one goroutine at a time may call [Guard.Ensure].
// [Guard.Watch] and [Guard.Drift] are safe to call at any time.
type Guard struct {
	nft knftables.Interface
	log hclog.Logger

	// file is the path where lastWrite is saved, so that it survives a restart.
	file string
	lastWrite
	// last is the state after the last Ensure. It is nil before the first one.
	last atomic.Pointer[state]
}

// state describes the rules that Ensure last applied. The kernel still has them, unless another program changed
// them.
type state struct {
	rules   Rules
	applied string
}

// lastWrite describes the last write of the table.
type lastWrite struct {
	// Applied is the output of "nft list" after the write, without the elements of the peer set. If
	// the current output differs, another program has changed the table.
	Applied string `json:"applied"`
	// Input is the text of the nftables transaction that wrote the table.
	Input string `json:"from"`
}

// New returns a Guard that keeps its state in file. It requires nft 1.0.1 or later.
func New(file string, log hclog.Logger) (*Guard, error) {
	nft, err := knftables.New(knftables.IPv4Family, Table)
	if err != nil {
		return nil, fmt.Errorf("nftables (requires the program nft and root): %w", err)
	}
	g := &Guard{nft: nft, log: log, file: file}
	if data, err := os.ReadFile(file); err == nil && json.Unmarshal(data, &g.lastWrite) != nil {
		g.lastWrite = lastWrite{} // the file is incomplete after a crash: write the table again
	}
	return g, nil
}

// Changes describes the result of [Guard.Ensure].
type Changes struct {
	// Written reports whether the table was written, because it was missing or different.
	Written bool
	// Foreign reports whether another program had changed the table.
	Foreign bool
	// Peers is the number of peers that were added to or removed from the peer set.
	Peers int
	// Forward is the number of rules that were added to iptables.
	Forward int
	// ConntrackDeleted is the number of deleted conntrack entries. They belonged to connections that were masqueraded
	// by mistake.
	ConntrackDeleted uint
}

// Ensure updates our nftables table, if it differs from the given rules.
//
// If verify is true, Ensure reads the table to find changes by other programs. This is slow, because it runs commands
// such as nft. If verify is false and only the peers have changed, Ensure skips the read and needs only one netlink
// transaction.
func (g *Guard) Ensure(ctx context.Context, r Rules, verify bool) (Changes, error) {
	var c Changes
	tx := r.transaction(g.nft)
	input := tx.String()
	last := g.last.Load()
	if last != nil && !verify && input == g.Input {
		n, err := updatePeerSet(last.rules.peers(), r.peers())
		if err == nil {
			c.Peers = n
			g.last.Store(&state{r, g.Applied})
			return c, nil
		}
		g.log.Debug("updating the peer set failed, checking the whole table", "error", err)
	}
	now, err := listTable(ctx)
	if err != nil {
		return c, err
	}
	if now == "" || now != g.Applied || input != g.Input {
		// If the table differs from our last write, another program has changed it. But at startup (last == nil), a
		// missing table is normal: a reboot deletes the table.
		c.Foreign = g.Applied != "" && now != g.Applied && (now != "" || last != nil)
		if err := g.write(ctx, tx, input, r.peers()); err != nil {
			return c, err
		}
		c.Written = true
	} else if err := g.syncPeerSet(r, last, &c); err != nil {
		return c, err
	}
	g.last.Store(&state{r, g.Applied})
	c.Forward, err = ensureForward(r)
	if err != nil {
		return c, err
	}
	if c.Written {
		c.ConntrackDeleted, err = deleteMasqueraded(r)
	}
	return c, err
}

// syncPeerSet reads the peer set from the kernel and corrects it.
func (g *Guard) syncPeerSet(r Rules, last *state, c *Changes) error {
	have, err := listPeerSet()
	if err != nil {
		return err
	}
	c.Foreign = last != nil && !maps.Equal(have, last.rules.peers())
	c.Peers, err = updatePeerSet(have, r.peers())
	return err
}

// write replaces the table, including the peers.
func (g *Guard) write(ctx context.Context, tx *knftables.Transaction, input string, peers map[netip.Addr]bool) error {
	for _, p := range slices.SortedFunc(maps.Keys(peers), netip.Addr.Compare) {
		tx.Add(&knftables.Element{Set: peerSet, Key: []string{p.String()}})
	}
	if err := g.nft.Run(ctx, tx); err != nil {
		return fmt.Errorf("write nftables table %s: %w", Table, err)
	}
	now, err := listTable(ctx)
	if err != nil {
		return err
	}
	g.lastWrite = lastWrite{now, input}
	data, err := json.Marshal(g.lastWrite)
	if err == nil {
		err = os.WriteFile(g.file, data, 0o600)
	}
	if err != nil {
		g.log.Warn("saving the state of the rules failed, the next agent will write them again", "error", err)
	}
	return nil
}

// Drift describes how the rules in the kernel differ from those that Ensure last applied.
func (g *Guard) Drift(ctx context.Context) ([]string, error) {
	last := g.last.Load()
	if last == nil {
		return []string{"write nftables table " + Table}, nil
	}
	now, err := listTable(ctx)
	switch {
	case err != nil:
		return nil, err
	case now == "":
		return []string{"write nftables table " + Table + ": it is missing"}, nil
	case now != last.applied:
		return []string{"write nftables table " + Table + ": another program changed it"}, nil
	}
	var out []string
	before := g.last.Load().rules.peers()
	have, err := listPeerSet()
	if err != nil {
		return nil, err
	}
	// A concurrent Ensure may have changed the set while we read it. So the set is correct if it has either the old or
	// the new peers.
	if !maps.Equal(have, before) && !maps.Equal(have, g.last.Load().rules.peers()) {
		out = append(out, "write set "+peerSet+" of nftables table "+Table+": another program changed it")
	}
	_, rules, err := missingForward(last.rules)
	if len(rules) > 0 {
		out = append(out, fmt.Sprintf("add %d accept rules to the FORWARD chain of iptables", len(rules)))
	}
	return out, err
}

// listTable returns the table as text, or "" if it does not exist. The text omits counters and the elements of named
// sets. It includes the handles (IDs) of rules, so it changes even if another program rewrites an identical rule.
func listTable(ctx context.Context) (string, error) {
	cmd := exec.CommandContext(ctx, "nft", "--stateless", "--terse", "--handle", "list", "table", "ip", Table)
	out, err := cmd.Output()
	if err == nil {
		return string(out), nil
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		if strings.Contains(string(exit.Stderr), "No such file") {
			return "", nil
		}
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	return "", fmt.Errorf("list nftables table %s: %w", Table, err)
}

// ensureForward adds accept rules for the pod network to the FORWARD chain of iptables. They are needed only if that
// chain drops packets, for example on a machine with Docker. An accept rule in our own table is not enough, because a
// drop in any table discards the packet.
//
// The rules also cover packets between pods on the same bridge. With Docker, such packets go through FORWARD, too
// (br_netfilter).
func ensureForward(r Rules) (int, error) {
	ipt, rules, err := missingForward(r)
	for i, rule := range rules {
		if err := ipt.Insert("filter", "FORWARD", 1, rule...); err != nil {
			return i, fmt.Errorf("add accept rule to the FORWARD chain of iptables: %w", err)
		}
	}
	return len(rules), err
}

// missingForward returns the accept rules that the FORWARD chain needs and does not have. It
// returns none if the chain does not drop packets.
func missingForward(r Rules) (ipt *iptables.IPTables, missing [][]string, err error) {
	if _, err := exec.LookPath("iptables"); err != nil {
		return nil, nil, nil
	}
	if ipt, err = iptables.New(iptables.Timeout(5)); err != nil {
		return nil, nil, fmt.Errorf("iptables: %w", err)
	}
	rules, err := ipt.List("filter", "FORWARD")
	if err != nil {
		return nil, nil, fmt.Errorf("list the FORWARD chain of iptables: %w", err)
	}
	if !drops(rules) {
		return ipt, nil, nil
	}
	comment := []string{"-m", "comment", "--comment", "netbridge", "-j", "ACCEPT"}
	want := [][]string{{"-i", r.Device}, {"-o", r.Device}}
	if r.Bridge != "" {
		want = append(want, []string{"-i", r.Bridge},
			[]string{"-o", r.Bridge, "-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED"})
	}
	for _, w := range want {
		rule := append(w, comment...)
		exists, err := ipt.Exists("filter", "FORWARD", rule...)
		if err != nil {
			return nil, nil, fmt.Errorf("check the FORWARD chain of iptables: %w", err)
		}
		if !exists {
			missing = append(missing, rule)
		}
	}
	return ipt, missing, nil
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
