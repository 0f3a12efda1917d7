package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

const (
	// pingInterval is how often the watcher checks that Consul is reachable. A blocking query alone would take a minute
	// to notice a lost connection.
	pingInterval = 5 * time.Second
	// recheckInterval is how long the watcher waits before it checks an incomplete list of nodes again.
	recheckInterval = 5 * time.Second
)

// A List is a snapshot of the node records in Consul.
type List struct {
	Nodes map[fabric.ID]fabric.Node
	// Incomplete is the reason why existing nodes might be missing from the list. It is nil if the list is complete.
	Incomplete error
	// Broken has the keys whose values are not valid records.
	Broken map[string]error
	// Unclaimed lists the nodes that use an address without a reservation. The watcher leaves the field nil. The caller
	// can fill it with the result of [Registry.Unclaimed].
	Unclaimed map[fabric.ID]error
}

// ErrNoRecord means that this node's own record is missing in Consul. List.Incomplete can wrap it.
var ErrNoRecord = errors.New("is missing")

// Watcher watches the records that the nodes of a pod network publish.
type Watcher struct {
	Registry *Registry
	// Self is the ID of this node. If Consul has no record for this ID, Consul may have lost data. The watcher then
	// marks the [List] as incomplete.
	Self fabric.ID
	// Parts chooses how the watcher reads the node records. It must be 1 or 16:
	//   - 1: Consul sends all records after each change.
	//   - 16: Kubernetes nodes and Nomad clients are each split into 16 parts, and Consul sends only the changed part.
	//     This needs 2 x 16 connections.
	Parts int
	// Handle is called with each new list of nodes, always from the same goroutine.
	Handle func(List)
	// HandleVMs, if set, is called with each complete list of the addresses that VMs keep, from another goroutine.
	HandleVMs func(vmaddress.Records)
	// Health gets the result of each query to Consul: nil or an error. It must be safe for
	// concurrent use.
	Health func(error)
}

// Run watches the records until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	prefixes := w.prefixes()
	type update struct {
		part    int
		listing netstore.Listing
	}
	updates := make(chan update)
	reconnected := w.ping(ctx, len(prefixes)+1)
	if w.HandleVMs != nil {
		quiet := &Watcher{Registry: w.Registry, Health: func(error) {}} // the watch of the nodes reports outages
		go quiet.watch(ctx, vmsDir, reconnected[len(prefixes)], func(l netstore.Listing) {
			if records, complete := parseVMs(l.Entries); complete && l.Incomplete == nil {
				w.HandleVMs(records)
			}
		})
	}
	for i, prefix := range prefixes {
		go w.watch(ctx, prefix, reconnected[i], func(l netstore.Listing) {
			select {
			case updates <- update{i, l}:
			case <-ctx.Done():
			}
		})
	}
	parts, answered := make([]part, len(prefixes)), 0
	var known map[fabric.ID]fabric.Node
	var recheck <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-recheck:
		case u := <-updates:
			if parts[u.part].Nodes == nil {
				answered++
			}
			parts[u.part] = w.parse(u.listing)
		}
		switch {
		case answered < len(prefixes):
		case len(prefixes) == 1:
			w.Handle(w.listFrom(parts[0]))
		default:
			l := w.merge(ctx, parts, known)
			recheck = nil
			if l.Incomplete == nil {
				known = l.Nodes
			} else {
				// Check the list again after a delay. The list can be incomplete because of a temporary error, and
				// Consul may send no further update.
				recheck = time.After(recheckInterval)
			}
			w.Handle(l)
		}
	}
}

// watch watches the keys with one prefix until ctx ends, and calls handle for each change.
func (w *Watcher) watch(ctx context.Context, prefix string, reconnected <-chan struct{},
	handle func(netstore.Listing)) {
	var last *netstore.Listing
	w.Registry.store.Watch(ctx, prefix, reconnected, func(l netstore.Listing, err error) {
		w.Health(err)
		if err != nil {
			last = nil
			return
		}
		if last == nil || !same(l, *last) {
			handle(l)
		}
		last = &l
	})
}

// ping pings Consul in the background until ctx ends. It returns n channels, one for each blocking query. Each channel
// gets a value when Consul is reachable again after an outage. The query must then restart, because its connection may
// be dead.
func (w *Watcher) ping(ctx context.Context, n int) []chan struct{} {
	reconnected := make([]chan struct{}, n)
	for i := range reconnected {
		reconnected[i] = make(chan struct{}, 1)
	}
	go func() {
		unreachable := false
		for ctx.Err() == nil {
			err := w.Registry.Ping(ctx)
			if err != nil && ctx.Err() == nil {
				w.Health(err)
			}
			if err == nil && unreachable {
				for _, c := range reconnected {
					select {
					case c <- struct{}{}:
					default:
					}
				}
			}
			unreachable = err != nil
			timeutil.Sleep(ctx, pingInterval)
		}
	}()
	return reconnected
}

// part is the parsed answer to one query.
type part struct {
	List
	sentinel bool
}

func (w *Watcher) parse(l netstore.Listing) part {
	p := part{List: List{Nodes: map[fabric.ID]fabric.Node{}, Broken: map[string]error{}, Incomplete: l.Incomplete}}
	for _, e := range l.Entries {
		if e.Key == sentinel {
			p.sentinel = true
			continue
		}
		var n fabric.Node
		if err := json.Unmarshal(e.Value, &n); err != nil {
			p.Broken[e.Key] = err
			continue
		}
		p.Nodes[fabric.ID(strings.TrimPrefix(e.Key, nodesDir))] = n
	}
	return p
}

// listFrom builds the list of nodes from a single answer that has all node records. It also checks whether the list is
// complete.
func (w *Watcher) listFrom(p part) List {
	l := p.List
	if l.Incomplete == nil && !p.sentinel {
		l.Incomplete = w.Registry.errNoSentinel()
	}
	w.checkRecords(&l)
	return l
}

// checkRecords marks the list as incomplete if this node's record is missing, or if any record is not valid JSON.
func (w *Watcher) checkRecords(l *List) {
	_, own := l.Nodes[w.Self]
	switch {
	case l.Incomplete != nil:
	case !own:
		l.Incomplete = fmt.Errorf("this node's own record, %s%s, %w", nodesDir, w.Self, ErrNoRecord)
	case len(l.Broken) > 0:
		l.Incomplete = fmt.Errorf("%d records cannot be read", len(l.Broken))
	}
}
