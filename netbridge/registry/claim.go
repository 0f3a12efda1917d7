package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// States of a reservation in Consul. A node reserves address blocks and one overlay address.
const (
	// Active means that the block is reserved. A reserved overlay address has an empty state instead.
	Active = "active"
	// Released means that the owner was removed. Any node can now reserve the block or the overlay address.
	Released = "released"
)

// owner records in Consul which node has reserved an address block or an overlay address.
type owner struct {
	Node  fabric.ID `json:"node"`
	State string    `json:"state,omitempty"`
	Since time.Time `json:"since,omitzero"`

	// index is the ModifyIndex of the key.
	index uint64
}

// Request describes the addresses that a node wants to reserve, and the record that it wants to publish.
type Request struct {
	ID       fabric.ID
	Settings fabric.Settings
	// Blocks is the number of blocks that a Nomad client wants. If there are too few free blocks,
	// it gets fewer, but at least one.
	Blocks int
	// Held lists the address blocks that the node's existing pods use. Claim fails if another node owns one of them.
	Held []netip.Prefix
	// PodCIDRs lists the node's pod ranges. Only Kubernetes nodes set it.
	PodCIDRs []netip.Prefix
	// HeldHost is the overlay address that the node already uses. It is the zero value if the node has none.
	HeldHost netip.Addr
	// Endpoint is the node's real address, to which other nodes send tunnel packets.
	Endpoint netip.Addr
	// MTU is the MTU of the overlay device, in bytes.
	MTU int
	// WG is the node's WireGuard public key; empty with another backend.
	WG string
	// Site is [fabric.Node.Site].
	Site string
}

// Claim reserves the node's pod address blocks and overlay address, and publishes its record, in one Consul
// transaction. If nothing has changed, it writes nothing.
//
// It retries until ctx ends. It fails at once if another node owns an address that this node uses
// ([fabric.ErrOwned]), if no block or address is free, if the record is invalid, or if the token has no write
// permission ([ErrDenied]).
func (r *Registry) Claim(ctx context.Context, q Request) (fabric.Node, error) {
	const minBackoff, maxBackoff = 10 * time.Millisecond, 2 * time.Second
	if q.Settings.NodeTokens {
		q.Blocks = 1 // the node keeps the blocks from [Registry.Enroll], and cannot claim more
	}
	backoff := minBackoff
	for {
		node, done, err := r.claim(ctx, q)
		var permanent *permanentError
		if done || errors.As(err, &permanent) {
			return node, err
		}
		if err == nil {
			backoff = minBackoff // another node wrote at the same time: retry soon
		}
		if !timeutil.Sleep(ctx, backoff/2+rand.N(backoff)) {
			return node, cmp.Or(err, ctx.Err())
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// permanentError is an error that a retry does not fix.
type permanentError struct{ error }

func (e *permanentError) Unwrap() error { return e.error }

// claim makes one attempt to reserve the addresses and publish the record. It returns false without an error if
// another process made a change at the same time.
func (r *Registry) claim(ctx context.Context, q Request) (fabric.Node, bool, error) {
	blocks, hosts, err := r.claims(ctx)
	if err != nil {
		return fabric.Node{}, false, err
	}
	published, index, err := r.readNode(ctx, q.ID)
	if err != nil {
		return fabric.Node{}, false, err
	}
	node := fabric.Node{
		Version: fabric.Version, CIDRs: slices.Clone(q.PodCIDRs), Endpoint: q.Endpoint, MTU: q.MTU, WG: q.WG,
		Site: q.Site,
	}
	var ops api.KVTxnOps
	if q.ID.Kind() == fabric.KindNomad {
		if node.CIDRs, ops, err = r.pickBlocks(q, blocks); err != nil {
			return node, false, &permanentError{err}
		}
	}
	host, op, err := r.pickHost(q, hosts)
	if err != nil {
		return node, false, &permanentError{err}
	}
	node.Host = host
	if op != nil {
		ops = append(ops, op)
	}
	if err := q.Settings.ValidateNode(q.ID, node); err != nil {
		return node, false, &permanentError{fmt.Errorf("this node's own record: %w", err)}
	}
	if len(ops) == 0 && published != nil && published.Equal(node) {
		return node, true, nil
	}
	value, err := json.Marshal(node)
	if err != nil {
		return node, false, &permanentError{err}
	}
	ops = append(ops, &api.KVTxnOp{Verb: api.KVCAS, Key: r.prefix + nodesDir + string(q.ID), Value: value, Index: index})
	ok, err := r.txn(ctx, ops)
	if err != nil {
		err = fmt.Errorf("claim: %w", err)
		if errors.Is(err, ErrDenied) {
			err = &permanentError{err}
		}
		return node, false, err
	}
	return node, ok, nil
}

// claims reads the owners of all blocks and overlay addresses.
func (r *Registry) claims(ctx context.Context) (map[netip.Prefix]owner, map[netip.Addr]owner, error) {
	blocks, err := readOwners(ctx, r, blocksDir, parseBlockKey)
	if err != nil {
		return nil, nil, err
	}
	hosts, err := readOwners(ctx, r, hostsDir, netip.ParseAddr)
	return blocks, hosts, err
}

func readOwners[K comparable](ctx context.Context, r *Registry, dir string,
	parse func(string) (K, error)) (map[K]owner, error) {
	pairs, err := r.list(ctx, dir) // fails if the list is incomplete: missing keys would look free
	if err != nil {
		return nil, err
	}
	owners := map[K]owner{}
	for name, p := range pairs {
		o := owner{index: p.ModifyIndex}
		k, err := parse(name)
		if err == nil {
			err = json.Unmarshal(p.Value, &o)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.Key, err)
		}
		owners[k] = o
	}
	return owners, nil
}

// readNode reads a node's published record. The record is nil if it is missing or invalid.
func (r *Registry) readNode(ctx context.Context, id fabric.ID) (n *fabric.Node, index uint64, err error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	key := r.prefix + nodesDir + string(id)
	pair, _, err := r.client.KV().Get(key, q)
	if err != nil {
		return nil, 0, fmt.Errorf("read %s: %w", key, err)
	}
	if pair == nil {
		return nil, 0, nil
	}
	n = &fabric.Node{}
	if json.Unmarshal(pair.Value, n) != nil {
		n = nil
	}
	return n, pair.ModifyIndex, nil
}

// pickBlocks chooses the node's address blocks. It returns the sorted blocks, and a transaction that reserves the new
// ones.
//
// The node keeps all blocks that it owns in Consul or that its pods use. If it needs more, it takes blocks that were
// never used. After those, it takes released blocks, oldest first.
func (r *Registry) pickBlocks(q Request, blocks map[netip.Prefix]owner) ([]netip.Prefix, api.KVTxnOps, error) {
	var own []netip.Prefix
	var ops api.KVTxnOps
	take := func(p netip.Prefix) {
		own = append(own, p)
		o := owner{Node: q.ID, State: Active, Since: time.Now().UTC().Truncate(time.Second)}
		ops = append(ops, r.setOwner(blockKey(p), o, blocks[p].index))
	}
	for p, o := range blocks {
		if o.Node == q.ID && o.State == Active {
			own = append(own, p)
		}
	}
	for _, p := range q.Held {
		if slices.Contains(own, p) {
			continue
		}
		if o, ok := blocks[p]; ok && o.Node != q.ID && o.State != Released {
			return nil, nil, fmt.Errorf("block %s, which has pods of this node, %w: %s", p, fabric.ErrOwned, o.Node)
		}
		take(p)
	}
	for _, p := range freeBlocks(q, blocks) {
		if len(own) >= q.Blocks {
			break
		}
		if !slices.Contains(own, p) {
			take(p)
		}
	}
	// Fail only if the node has no block at all. With fewer blocks than requested, it must still publish its record for
	// its existing pods.
	if len(own) == 0 && q.ID.Kind() == fabric.KindNomad {
		return nil, nil, fmt.Errorf("burstCIDR %s has no free block: %d of %d are in use",
			q.Settings.BurstCIDR, len(blocks), q.Settings.Blocks())
	}
	slices.SortFunc(own, func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
	return own, ops, nil
}

// freeBlocks returns the blocks that no node has ever used, and then the released blocks, oldest first.
func freeBlocks(q Request, blocks map[netip.Prefix]owner) []netip.Prefix {
	n := q.Settings.Blocks()
	var unused, released []netip.Prefix
	for i := range n {
		p := q.Settings.Block((q.ID.Slot(n) + i) % n)
		switch o, used := blocks[p]; {
		case !used:
			unused = append(unused, p)
		case o.State == Released:
			released = append(released, p)
		}
	}
	slices.SortStableFunc(released, func(a, b netip.Prefix) int { return blocks[a].Since.Compare(blocks[b].Since) })
	return append(unused, released...)
}

// pickHost chooses the node's overlay address. For a new address, it also returns the Consul operation that reserves
// it. It uses the same order of preference as pickBlocks.
func (r *Registry) pickHost(q Request, hosts map[netip.Addr]owner) (netip.Addr, *api.KVTxnOp, error) {
	for a, o := range hosts {
		if o.Node == q.ID && o.State != Released && (!q.HeldHost.IsValid() || a == q.HeldHost) {
			return a, nil, nil
		}
	}
	take := func(a netip.Addr) (netip.Addr, *api.KVTxnOp, error) {
		return a, r.setOwner(hostKey(a), owner{Node: q.ID}, hosts[a].index), nil
	}
	if q.HeldHost.IsValid() {
		if o, used := hosts[q.HeldHost]; used && o.Node != q.ID && o.State != Released {
			return netip.Addr{}, nil, fmt.Errorf("overlay address %s of this node %w: %s", q.HeldHost, fabric.ErrOwned, o.Node)
		}
		return take(q.HeldHost)
	}
	n := q.Settings.Hosts()
	var released []netip.Addr
	for i := range n {
		a := q.Settings.Host((q.ID.Slot(n) + i) % n)
		o, used := hosts[a]
		if !used {
			return take(a)
		}
		if o.State == Released {
			released = append(released, a)
		}
	}
	if len(released) == 0 {
		return netip.Addr{}, nil, fmt.Errorf("hostCIDR %s has no free address", q.Settings.HostCIDR)
	}
	return take(slices.MinFunc(released, func(a, b netip.Addr) int { return hosts[a].Since.Compare(hosts[b].Since) }))
}

// setOwner returns a check-and-set operation that writes the owner. The operation fails if the key's ModifyIndex is no
// longer the given index.
func (r *Registry) setOwner(key string, o owner, index uint64) *api.KVTxnOp {
	value, _ := json.Marshal(o) // cannot fail: only strings and a time
	return &api.KVTxnOp{Verb: api.KVCAS, Key: r.prefix + key, Value: value, Index: index}
}
