package controller

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// collector deletes the records of removed nodes, and releases their blocks and overlay addresses.
//
// A node counts as removed if its agent has sent no heartbeat for the configured timeout, and Nomad or Kubernetes
// confirms the removal (see removedClients and removedNodes). If Consul, Nomad or Kubernetes may have lost data, the
// collector waits.
type collector struct {
	registry *registry.Registry
	// nomad may be nil. In that case, the collector never deletes the records of Nomad clients.
	nomad *nomadapi.Client
	// nodes lists the Kubernetes Nodes. Its cache must be synced before the collector runs.
	nodes corelisters.NodeLister
	// after is the heartbeat timeout: the collector keeps a node's record for at least this long without heartbeats.
	// The timeout does not apply to a Kubernetes Node that has been replaced (see replacedNodes).
	after time.Duration
	// interval is the time between two checks. The collector polls, because no event reports a missing heartbeat.
	interval time.Duration
	guard    removal.Guard[fabric.ID]
	metrics  *metrics
	log      hclog.Logger

	held      []fabric.ID
	lastError string
}

// run periodically releases the addresses of removed nodes, until ctx ends.
func (c *collector) run(ctx context.Context) {
	tick := time.NewTicker(c.interval)
	defer tick.Stop()
	for {
		err := c.pass(ctx)
		if err != nil && ctx.Err() == nil {
			c.metrics.errors.WithLabelValues(taskCollect).Inc()
			if c.lastError != err.Error() {
				c.log.Warn("node cleanup failed, retrying", "error", err)
			}
		}
		c.lastError = fmt.Sprint(err)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (c *collector) pass(ctx context.Context) error {
	now := time.Now()
	var errs []error
	// After an error from Consul, Nomad or Kubernetes, delay the removal of nodes. The system that failed may have
	// lost data.
	failed := func(err error) {
		if err != nil {
			c.guard.Doubt(now.Add(c.guard.Hold))
			errs = append(errs, err)
		}
	}
	records, err := c.registry.Records(ctx)
	if err != nil {
		failed(err)
		return err
	}
	silent := map[string][]fabric.ID{}
	for id, rec := range records {
		// Skip nodes that never sent a heartbeat. They may be alive, with a token that cannot write heartbeats.
		if !rec.LastSeen.IsZero() && now.Sub(rec.LastSeen) > c.after {
			silent[id.Kind()] = append(silent[id.Kind()], id)
		}
	}
	clients, err := c.removedClients(ctx, silent[fabric.KindNomad])
	failed(err)
	nodes, err := c.removedNodes(silent[fabric.KindK8s])
	failed(err)
	replaced, err := c.replacedNodes(records)
	failed(err)
	removed := slices.Concat(clients, nodes, replaced)
	slices.Sort(removed)
	removed = slices.Compact(removed)

	release, hold, recheckAt := c.guard.Check(now, removed, len(records))
	if len(hold) > 0 && !slices.Equal(hold, c.held) {
		c.log.Error("many nodes vanished, keeping their records for now", "nodes", hold,
			"until", recheckAt.Format(time.TimeOnly))
	}
	c.held = hold
	c.metrics.held.WithLabelValues(taskCollect).Set(float64(len(hold)))
	for _, id := range release {
		rec := records[id]
		if err := c.registry.Release(ctx, rec); err != nil {
			errs = append(errs, err)
			continue
		}
		c.metrics.released.WithLabelValues(id.Kind()).Inc()
		c.log.Info("released the addresses of a removed node", "node", id, "lastSeen", rec.LastSeen)
	}
	return errors.Join(errs...)
}

// removedClients returns the Nomad clients that count as removed. A client must meet all of these conditions:
//   - Its heartbeats have stopped. The caller passes such clients in `silent`.
//   - Nomad lists the client as down, or does not list it at all.
//   - None of the client's allocations can still be running.
func (c *collector) removedClients(ctx context.Context, silent []fabric.ID) ([]fabric.ID, error) {
	if c.nomad == nil || len(silent) == 0 {
		return nil, nil
	}
	nodes, meta, err := c.nomad.Nodes().List((&nomadapi.QueryOptions{}).WithContext(ctx))
	switch {
	case err != nil:
		return nil, fmt.Errorf("list Nomad's nodes: %w", err)
	case !meta.KnownLeader:
		return nil, errNomadLeader
	case len(nodes) == 0:
		return nil, errors.New("nomad has no nodes at all, it may have lost its data")
	}
	var removed []fabric.ID
	for _, id := range silent {
		i := slices.IndexFunc(nodes, func(n *nomadapi.NodeListStub) bool { return n.ID == id.Name() })
		if i >= 0 && nodes[i].Status != nomadapi.NodeStatusDown {
			continue // only the agent is down
		}
		running, err := c.hasRunningAllocs(ctx, id.Name())
		if err != nil {
			return nil, err
		}
		if !running {
			removed = append(removed, id)
		}
	}
	return removed, nil
}

var errNomadLeader = errors.New("nomad has no leader")

// hasRunningAllocs reports whether an allocation might still be running on the Nomad client.
//
// The Nomad token must be able to read the jobs of all namespaces (deploy/nomad/netbridge-controller.hcl). Otherwise,
// Nomad silently omits some allocations, and the result can be wrong.
func (c *collector) hasRunningAllocs(ctx context.Context, clientID string) (bool, error) {
	q := (&nomadapi.QueryOptions{Namespace: nomadapi.AllNamespacesNamespace,
		Filter: fmt.Sprintf("NodeID == %q", clientID)}).WithContext(ctx)
	allocs, meta, err := c.nomad.Allocations().List(q)
	switch {
	case err != nil:
		return false, fmt.Errorf("list the allocations of Nomad's node %s: %w", clientID, err)
	case !meta.KnownLeader:
		return false, errNomadLeader
	}
	return slices.ContainsFunc(allocs, func(a *nomadapi.AllocationListStub) bool {
		switch a.ClientStatus {
		case nomadapi.AllocClientStatusComplete, nomadapi.AllocClientStatusFailed, nomadapi.AllocClientStatusLost:
			return false
		}
		return true
	}), nil
}

// removedNodes checks the Kubernetes machines whose agents no longer send heartbeats. It returns those that have no
// Node object.
func (c *collector) removedNodes(silent []fabric.ID) ([]fabric.ID, error) {
	if len(silent) == 0 {
		return nil, nil
	}
	uids, err := c.nodeUIDs()
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(silent, func(id fabric.ID) bool { return uids[id.Name()] }), nil
}

// nodeUIDs returns the UIDs of all Nodes.
func (c *collector) nodeUIDs() (map[string]bool, error) {
	nodes, err := c.nodes.List(labels.Everything())
	switch {
	case err != nil:
		return nil, err
	case len(nodes) == 0:
		return nil, errors.New("the API server has no nodes at all, it may have lost its data")
	}
	uids := map[string]bool{}
	for _, n := range nodes {
		uids[string(n.UID)] = true
	}
	return uids, nil
}

// replacedNodes returns the deleted Kubernetes Nodes whose pod range now belongs to another Node. This happens when
// kube-controller-manager reuses the range, or when a Node is recreated and so gets a new UID. The Node with the latest
// heartbeat counts as the owner of the range.
//
// While Consul has the old Node's record, all agents reject the new Node's record. So the collector deletes the old
// record without waiting for the heartbeat timeout.
func (c *collector) replacedNodes(records map[fabric.ID]registry.Record) ([]fabric.ID, error) {
	successors := map[fabric.ID][]fabric.ID{}
	for id, rec := range records {
		for otherID, other := range records {
			if id != otherID && id.Kind() == fabric.KindK8s && otherID.Kind() == fabric.KindK8s &&
				!rec.LastSeen.IsZero() && other.LastSeen.After(rec.LastSeen) && overlap(rec, other) {
				successors[id] = append(successors[id], otherID)
			}
		}
	}
	if len(successors) == 0 {
		return nil, nil
	}
	uids, err := c.nodeUIDs()
	if err != nil {
		return nil, err
	}
	exists := func(id fabric.ID) bool { return uids[id.Name()] }
	var replaced []fabric.ID
	for id, others := range successors {
		if !exists(id) && slices.ContainsFunc(others, exists) {
			replaced = append(replaced, id)
		}
	}
	return replaced, nil
}

func overlap(a, b registry.Record) bool {
	return slices.ContainsFunc(a.CIDRs, func(p netip.Prefix) bool { return slices.ContainsFunc(b.CIDRs, p.Overlaps) })
}
