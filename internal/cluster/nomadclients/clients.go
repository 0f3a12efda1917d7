// Package nomadclients keeps a list of the Nomad clients, updated by Nomad's event stream. It also reports whether
// Nomad is healthy. The stream can stay open on a server that has lost its leader, so it polls for the leader, too.
package nomadclients

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
)

const (
	pingInterval = 5 * time.Second
	pingTimeout  = 5 * time.Second
	// streamGrace is how long the event stream may be interrupted before Nomad
	// is reported as unreachable. The stream also ends for harmless reasons, for
	// example when a server restarts behind a load balancer.
	streamGrace = 3 * time.Second
	// infoWorkers limits the parallel Nomad API requests in [Clients.readInfos]. By default, Nomad allows 100
	// connections from one address.
	infoWorkers = 8
)

// Clients keeps the current list of Nomad clients, and whether Nomad is healthy.
// It is safe for concurrent use.
type Clients struct {
	// WentBack, if set, is called when Nomad has lost changes of its clients. Set it before [Clients.Run].
	WentBack func()

	nomad *api.Client
	log   hclog.Logger
	clock clock.WithTicker

	mu     sync.Mutex
	byID   map[string]ClientInfo
	synced bool
	purges purges
	// index is the highest one of a list.
	index   uint64
	journal nomadstream.Journal[func()]

	pinged    bool
	pingErr   error
	streamErr error
	streamEnd time.Time // when streamErr was first seen

	healthy bool
	since   time.Time
	reason  string

	subs map[chan struct{}]struct{}
}

// New returns an empty cache of Nomad clients. It reports Nomad as unhealthy until [Clients.Run] has connected.
func New(nomad *api.Client, log hclog.Logger, clk clock.WithTicker) *Clients {
	return &Clients{
		nomad: nomad, log: log, clock: clk,
		byID:   map[string]ClientInfo{},
		since:  clk.Now(),
		reason: "Nomad has not answered yet",
		subs:   map[chan struct{}]struct{}{},
	}
}

// Run watches Nomad until ctx ends.
func (c *Clients) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.pingLoop(ctx) })
	f := &nomadstream.Follower{
		Client: c.nomad,
		Topics: map[api.Topic][]string{api.TopicNode: {"*"}},
		Log:    c.log,
		Index:  c.currentIndex,
		Begin:  c.begin,
		List:   c.list,
		Handle: c.handle,
		Health: c.streamHealth,
	}
	f.Run(ctx)
}

// Healthy reports whether Nomad is healthy. It also returns the time when the health last changed, and the reason if
// Nomad is not healthy.
func (c *Clients) Healthy() (ok bool, since time.Time, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.healthy, c.since, c.reason
}

// Synced reports whether the clients have been listed at least once.
func (c *Clients) Synced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.synced
}

// Client returns the client with the given ID.
func (c *Clients) Client(nodeID string) (ClientInfo, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	info, ok := c.byID[nodeID]
	return info, ok
}

// List returns the clients of all pools, sorted by name and ID.
func (c *Clients) List() []ClientInfo {
	c.mu.Lock()
	out := make([]ClientInfo, 0, len(c.byID))
	for _, info := range c.byID {
		out = append(out, info)
	}
	c.mu.Unlock()
	sort.Slice(out, func(i, j int) bool {
		if out[i].Name != out[j].Name {
			return out[i].Name < out[j].Name
		}
		return out[i].ID < out[j].ID
	})
	return out
}

// Subscribe returns a channel that receives a value when a client or Nomad's health changes. One value can represent
// several changes. The returned function ends the subscription.
func (c *Clients) Subscribe() (changed <-chan struct{}, stop func()) {
	ch := make(chan struct{}, 1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.subs[ch] = struct{}{}
	return ch, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.subs, ch)
	}
}

func (c *Clients) notifyLocked() {
	for ch := range c.subs {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

func (c *Clients) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.journal.Begin()
}

// currentIndex returns the index of Nomad's clients.
func (c *Clients) currentIndex(ctx context.Context) (uint64, error) {
	_, meta, err := c.nomad.Nodes().List((&api.QueryOptions{PerPage: 1}).WithContext(ctx))
	if err != nil {
		return 0, fmt.Errorf("list Nomad's clients: %w", err)
	}
	return meta.LastIndex, nil
}

// list reads all clients and returns the Raft index. It also reads the details of each new or changed client, because
// Nomad's list API omits attributes.
func (c *Clients) list(ctx context.Context) (uint64, error) {
	stubs, meta, err := c.listStubs(ctx)
	if err != nil {
		return 0, fmt.Errorf("list Nomad's clients: %w", err)
	}
	next := make(map[string]ClientInfo, len(stubs))
	var changed []string
	c.mu.Lock()
	for _, s := range stubs {
		if known, ok := c.byID[s.ID]; ok && known.index == s.ModifyIndex {
			next[s.ID] = known
		} else {
			changed = append(changed, s.ID)
		}
	}
	c.mu.Unlock()
	infos, err := c.readInfos(ctx, changed)
	if err != nil {
		return 0, err
	}
	for _, info := range infos {
		next[info.ID] = info
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byID, c.synced = next, true
	for _, change := range c.journal.End(meta.LastIndex) {
		change()
	}
	c.notifyLocked()
	return meta.LastIndex, nil
}

// readInfos reads the details of clients. It skips clients that no longer exist.
func (c *Clients) readInfos(ctx context.Context, ids []string) ([]ClientInfo, error) {
	var (
		mu    sync.Mutex
		out   []ClientInfo
		group errgroup.Group
	)
	group.SetLimit(infoWorkers)
	for _, id := range ids {
		group.Go(func() error {
			n, _, err := c.nomad.Nodes().Info(id, (&api.QueryOptions{}).WithContext(ctx))
			if connect.NotFound(err) { // deleted after it was listed
				return nil
			} else if err != nil {
				return fmt.Errorf("read Nomad client %s: %w", id, err)
			}
			mu.Lock()
			defer mu.Unlock()
			out = append(out, clientInfo(n))
			return nil
		})
	}
	err := group.Wait()
	return out, err
}

// handle applies a Node event to the list. The event contains the client's complete new state, or its last state if
// the client was deregistered (Nomad's nomad/state/events.go).
func (c *Clients) handle(e nomadstream.Event) {
	n, err := e.Node()
	if err != nil || n == nil || n.ID == "" {
		c.log.Warn("ignoring an invalid event of a Nomad client", "client", e.Key, "type", e.Type, "error", err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	change := func() { c.applyLocked(e.Type, n) }
	if c.journal.Add(e.Index, change) {
		change()
	}
}

func (c *Clients) applyLocked(eventType string, n *api.Node) {
	if n.Status == api.NodeStatusDown {
		c.purges.sawDown(n.ID)
	}
	if eventType == "NodeDeregistration" {
		c.purges.removed(n.ID, n.Status != api.NodeStatusDown)
		delete(c.byID, n.ID)
	} else if known, ok := c.byID[n.ID]; !ok || known.index <= n.ModifyIndex {
		c.byID[n.ID] = clientInfo(n)
	}
	c.notifyLocked()
}

// streamHealth records whether the event stream works; err is nil if it does.
func (c *Clients) streamHealth(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && c.streamErr == nil {
		c.streamEnd = c.clock.Now()
	}
	c.streamErr = err
	c.updateHealthLocked()
}

func (c *Clients) pingLoop(ctx context.Context) {
	t := c.clock.NewTicker(pingInterval)
	defer t.Stop()
	for {
		err := c.ping(ctx)
		if ctx.Err() != nil {
			return
		}
		c.mu.Lock()
		c.pinged, c.pingErr = true, err
		c.updateHealthLocked()
		c.mu.Unlock()
		if err == nil {
			c.DropPurged(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C():
		}
	}
}

// DropPurged removes the clients that Nomad no longer has. Nomad 1.6 sends no event for a purge. This includes ready
// clients: an operator can turn a machine off and purge it before Nomad misses its heartbeats.
func (c *Clients) DropPurged(ctx context.Context) {
	known := c.List()
	if len(known) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	stubs, meta, err := c.listStubs(ctx)
	if err != nil {
		return // the next ping tries again
	}
	exists := make(map[string]bool, len(stubs))
	for _, s := range stubs {
		exists[s.ID] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, info := range known {
		if exists[info.ID] {
			continue
		}
		drop := func() {
			if c.byID[info.ID].index <= info.index { // unless it has registered again since
				delete(c.byID, info.ID)
				c.notifyLocked()
			}
		}
		c.journal.Note(meta.LastIndex, drop)
		drop()
	}
}

// ping returns an error if Nomad does not answer or has no leader.
func (c *Clients) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	var leader string
	_, err := c.nomad.Raw().Query("/v1/status/leader", &leader, (&api.QueryOptions{}).WithContext(ctx))
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("no answer from Nomad within %s", pingTimeout)
	case err != nil:
		return fmt.Errorf("read Nomad's leader: %w", err)
	case leader == "":
		return errors.New("no leader among Nomad's servers")
	}
	return nil
}

// updateHealthLocked computes Nomad's health from the last ping and the state of the event stream. It notifies the
// subscribers if the result has changed.
func (c *Clients) updateHealthLocked() {
	healthy, reason := true, ""
	switch {
	case c.pingErr != nil:
		healthy, reason = false, c.pingErr.Error()
	case c.streamErr != nil && (!c.synced || c.clock.Since(c.streamEnd) >= streamGrace):
		healthy, reason = false, c.streamErr.Error()
	case !c.synced || !c.pinged:
		healthy, reason = false, "Nomad has not answered yet"
	}
	changed := healthy != c.healthy
	if changed {
		c.since = c.clock.Now()
		if healthy {
			c.log.Info("Nomad is reachable")
		} else {
			c.log.Warn("Nomad is unreachable", "reason", reason)
		}
	}
	if changed || reason != c.reason {
		c.healthy, c.reason = healthy, reason
		c.notifyLocked()
	}
}
