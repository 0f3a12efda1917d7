package guard

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// Guard is the only writer of its nftables table. Only one goroutine at a time may call [Guard.Ensure].
// [Guard.Watch] and [Guard.Drift] are safe to call at any time.
type Guard struct {
	log hclog.Logger

	// file is the path where lastWrite is saved, so that it survives a restart.
	file string
	lastWrite
	jumps *policyJumps
	// last is the state after the last Ensure. It is nil before the first one.
	last atomic.Pointer[state]
	// complete reports whether the last Ensure succeeded.
	complete bool
}

// state describes the rules that Ensure last applied. The kernel still has them, unless another program changed
// them.
type state struct {
	rules   Rules
	applied string
}

// lastWrite describes the last write of the table. The releases that wrote with nft use other keys in the same file.
type lastWrite struct {
	// Applied is the fingerprint of the table after the write. If the current one differs, another program has changed
	// the table.
	Applied string `json:"fingerprint"`
	// Input is a checksum of the content that was written.
	Input string `json:"content"`
}

// New returns a Guard that keeps its state in file.
func New(file string, log hclog.Logger) (*Guard, error) {
	if _, err := table.Fingerprint(); err != nil {
		return nil, fmt.Errorf("nftables (requires root and the kernel module nf_tables): %w", err)
	}
	g := &Guard{log: log, file: file, jumps: loadJumps(filepath.Join(filepath.Dir(file), "forward-jumps"), log)}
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
// If verify is true, Ensure looks for changes by other programs. This is slow, because it runs iptables. If verify is
// false and only the peers have changed, Ensure needs only one netlink transaction.
func (g *Guard) Ensure(ctx context.Context, r Rules, verify bool) (c Changes, err error) {
	defer func() { g.complete = err == nil }()
	content := r.content()
	encoded, err := json.Marshal(content)
	if err != nil {
		return c, err
	}
	input := fmt.Sprintf("%x", sha256.Sum256(encoded))
	last := g.last.Load()
	if g.complete && !verify && input == g.Input {
		n, err := updatePeerSet(last.rules.peers(), r.peers())
		if err == nil {
			c.Peers = n
			g.last.Store(&state{r, g.Applied})
			return c, nil
		}
		g.log.Debug("updating the peer set failed, checking the whole table", "error", err)
	}
	now, err := table.Fingerprint()
	if err != nil {
		return c, err
	}
	// The table of an earlier release has protected the connections until now. Those that are masqueraded are so on
	// purpose, as for a NodePort, and would break without their conntrack entries.
	takeover := now != "" && g.Applied == ""
	// So has our own table, when a VM comes or goes.
	takeover = takeover || now != "" && now == g.Applied && last != nil && !slices.Equal(last.rules.VMs, r.VMs)
	if now == "" || now != g.Applied || input != g.Input {
		// If the table differs from our last write, another program has changed it. But at startup (last == nil), a
		// missing table is normal: a reboot deletes the table.
		c.Foreign = g.Applied != "" && now != g.Applied && (now != "" || last != nil)
		if err := g.write(content, input, r.peers()); err != nil {
			return c, err
		}
		c.Written = true
	} else if err := g.syncPeerSet(r, last, &c); err != nil {
		return c, err
	}
	g.last.Store(&state{r, g.Applied})
	var forwardErr error
	c.Forward, forwardErr = g.ensureShared(r)
	if c.Written && !takeover {
		c.ConntrackDeleted, err = deleteMasqueraded(r)
	}
	return c, errors.Join(forwardErr, err)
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
func (g *Guard) write(content nftrule.Table, input string, peers map[netip.Addr]bool) error {
	content.Sets = append(content.Sets, nftrule.Set{Set: *nftSet(), Elements: difference(peers, nil)})
	if err := content.Write(); err != nil {
		return err
	}
	now, err := table.Fingerprint()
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
	now, err := table.Fingerprint()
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
	edits, awaited, err := g.planShared(last.rules)
	if len(edits) > 0 {
		out = append(out, fmt.Sprintf("change %d accept rules in the %s chain of iptables", len(edits), edits[0].chain))
	}
	if len(awaited) > 0 {
		out = append(out, "add accept rules to the FORWARD chain of iptables once it jumps to "+
			strings.Join(awaited, ", ")+" again")
	}
	return out, err
}
