package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// maxTxnOps is the maximum number of operations in one Consul transaction. Old versions of Consul allow 64, and newer
// versions 128 (agent/txn_endpoint.go, maxTxnOps).
const maxTxnOps = 64

// Record is a snapshot of one node's data in Consul. [Registry.Records] returns it.
type Record struct {
	ID fabric.ID
	// LastSeen is the time of the last heartbeat, or zero if there was none.
	LastSeen time.Time
	// CIDRs are the ranges that the node announces.
	CIDRs []netip.Prefix

	// nodeIndex and seenIndex are Consul's ModifyIndex of the node's record and of its heartbeat. They are 0 for a
	// missing key.
	nodeIndex, seenIndex uint64
}

// Records reads the records of all nodes, and skips invalid records. It fails if the list may be incomplete.
//
// The result also has an entry for each node whose record was deleted, but whose heartbeat key remains. Such a node
// still has reserved addresses, which the caller may have to release.
func (r *Registry) Records(ctx context.Context) (map[fabric.ID]Record, error) {
	// Read the heartbeats before the records, because a node can join between the two reads. In the other order, we
	// would see its heartbeat but no record, and conclude that the record was deleted.
	seen, err := r.list(ctx, seenDir)
	if err != nil {
		return nil, err
	}
	nodes, err := r.list(ctx, nodesDir)
	if err != nil {
		return nil, err
	}
	if _, ok := nodes[strings.TrimPrefix(sentinel, nodesDir)]; !ok {
		return nil, r.errNoSentinel()
	}
	records := map[fabric.ID]Record{}
	for name, p := range nodes {
		id := fabric.ID(name)
		var n fabric.Node
		if id.Validate() != nil || json.Unmarshal(p.Value, &n) != nil {
			continue
		}
		rec := Record{ID: id, CIDRs: n.CIDRs, nodeIndex: p.ModifyIndex}
		if s, ok := seen[name]; ok {
			if at, err := parseHeartbeat(s); err == nil {
				rec.LastSeen, rec.seenIndex = at, s.ModifyIndex
			}
		}
		records[id] = rec
	}
	for name, p := range seen {
		id := fabric.ID(name)
		at, err := parseHeartbeat(p)
		if _, ok := nodes[name]; !ok && err == nil && id.Validate() == nil {
			records[id] = Record{ID: id, LastSeen: at, seenIndex: p.ModifyIndex}
		}
	}
	return records, nil
}

// Release deletes the record of a removed node and releases its reserved addresses. It returns [ErrConflict] if the
// node has sent a heartbeat or changed its record since rec was read.
func (r *Registry) Release(ctx context.Context, rec Record) error {
	if rec.seenIndex == 0 {
		return fmt.Errorf("release %s: it has never sent a heartbeat", rec.ID)
	}
	blocks, hosts, err := r.claims(ctx)
	if err != nil {
		return err
	}
	var ops api.KVTxnOps
	released := owner{Node: rec.ID, State: Released, Since: time.Now().UTC().Truncate(time.Second)}
	for p, o := range blocks {
		if o.Node == rec.ID && o.State == Active {
			ops = append(ops, r.setOwner(blockKey(p), released, o.index))
		}
	}
	for a, o := range hosts {
		if o.Node == rec.ID && o.State != Released {
			ops = append(ops, r.setOwner(hostKey(a), released, o.index))
		}
	}
	nodeKey, seenKey := r.prefix+nodesDir+string(rec.ID), r.prefix+seenDir+string(rec.ID)
	unchanged := api.KVTxnOps{
		{Verb: api.KVCheckIndex, Key: seenKey, Index: rec.seenIndex},
		{Verb: api.KVCheckIndex, Key: nodeKey, Index: rec.nodeIndex},
	}
	deletes := api.KVTxnOps{
		{Verb: api.KVDeleteCAS, Key: nodeKey, Index: rec.nodeIndex},
		{Verb: api.KVDeleteCAS, Key: seenKey, Index: rec.seenIndex},
	}
	if rec.nodeIndex == 0 {
		unchanged[1] = &api.KVTxnOp{Verb: api.KVCheckNotExists, Key: nodeKey}
		deletes = deletes[1:]
	}
	for chunk := range slices.Chunk(ops, maxTxnOps-len(unchanged)) {
		if err := r.mustTxn(ctx, slices.Concat(unchanged, chunk)); err != nil {
			return fmt.Errorf("release the claims of %s: %w", rec.ID, err)
		}
	}
	// Delete the record and the heartbeat last. If an earlier step fails, a retry can still find the node.
	if err := r.mustTxn(ctx, slices.Concat(unchanged, deletes)); err != nil {
		return fmt.Errorf("delete the record of %s: %w", rec.ID, err)
	}
	return nil
}
