package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/consulwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

const (
	root      = "netbridge/v1/"
	configKey = "config"
	blocksDir = "blocks/"
	hostsDir  = "hosts/"
	nodesDir  = "nodes/"
	seenDir   = "seen/"
	sentinel  = nodesDir + ".keep"
	// callTimeout limits each call to Consul, except blocking queries. Without it, a call would hang for minutes if
	// packets are lost.
	callTimeout = 5 * time.Second
)

// Registry gives access to the Consul keys of one pod network.
type Registry struct {
	client *api.Client
	prefix string
	name   string
}

// New returns the registry of the fabric with this name. It does not connect to Consul.
//
// Use the same api.Client in the whole process, because Consul allows only 200 connections from one address.
func New(client *api.Client, name string) *Registry {
	return &Registry{client: client, prefix: root + name + "/", name: name}
}

// ErrNoSettings means that nobody has written the settings of the fabric.
var ErrNoSettings = errors.New("has no settings in Consul: write them with netbridge fabric set")

// Settings reads the fabric's settings.
func (r *Registry) Settings(ctx context.Context) (fabric.Settings, error) {
	s, _, err := r.settings(ctx)
	return s, err
}

func (r *Registry) settings(ctx context.Context) (s fabric.Settings, index uint64, err error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	pair, _, err := r.client.KV().Get(r.prefix+configKey, q)
	switch {
	case err != nil:
		return s, 0, fmt.Errorf("read the settings of fabric %q: %w", r.name, err)
	case pair == nil:
		return s, 0, fmt.Errorf("fabric %q %w", r.name, ErrNoSettings)
	}
	if err := json.Unmarshal(pair.Value, &s); err != nil {
		return s, 0, fmt.Errorf("settings of fabric %q: %w", r.name, err)
	}
	if err := s.Validate(); err != nil {
		return s, 0, fmt.Errorf("settings of fabric %q: %w", r.name, err)
	}
	return s, pair.ModifyIndex, nil
}

// SetSettings writes the settings. It fails if another process writes them at the same time. It also rejects changes
// that would make nodes unreachable:
//   - burstCIDR, hostCIDR, blockBits and backend cannot change while any address is reserved.
//   - clusterCIDRs must contain the ranges in the node records.
func (r *Registry) SetSettings(ctx context.Context, s fabric.Settings) error {
	if err := s.Validate(); err != nil {
		return err
	}
	old, index, err := r.settings(ctx)
	if err != nil && !errors.Is(err, ErrNoSettings) {
		return err
	}
	if err == nil {
		if err := r.checkChange(ctx, old, s); err != nil {
			return err
		}
	}
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	err = r.mustTxn(ctx, api.KVTxnOps{
		{Verb: api.KVCAS, Key: r.prefix + configKey, Value: value, Index: index},
		{Verb: api.KVSet, Key: r.prefix + sentinel, Value: []byte("{}")},
	})
	if err != nil {
		return fmt.Errorf("write the settings of fabric %q: %w", r.name, err)
	}
	return nil
}

// DeleteAll deletes the settings and all records of the fabric.
func (r *Registry) DeleteAll(ctx context.Context) error {
	_, err := r.client.KV().DeleteTree(r.prefix, (&api.WriteOptions{}).WithContext(ctx))
	return err
}

// checkChange returns an error if the new settings would make existing nodes unreachable. [Registry.SetSettings] lists
// the cases.
func (r *Registry) checkChange(ctx context.Context, old, s fabric.Settings) error {
	// Refuse to change the address ranges or the backend while nodes have reservations. The reservations would not fit
	// the new ranges, and nodes with different backends cannot reach each other.
	if old.BurstCIDR != s.BurstCIDR || old.HostCIDR != s.HostCIDR || old.BlockBits != s.BlockBits ||
		old.Backend != s.Backend {
		blocks, hosts, err := r.claims(ctx)
		if err != nil {
			return err
		}
		if n := len(blocks) + len(hosts); n > 0 {
			return fmt.Errorf("burstCIDR, hostCIDR, blockBits and backend cannot change while there are claims (%d)", n)
		}
	}
	nodes, err := r.list(ctx, nodesDir)
	if err != nil {
		return err
	}
	changed := old
	changed.ClusterCIDRs = s.ClusterCIDRs
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		var n fabric.Node
		if json.Unmarshal(nodes[name].Value, &n) != nil || old.ValidateNode(fabric.ID(name), n) != nil {
			continue
		}
		if err := changed.ValidateNode(fabric.ID(name), n); err != nil {
			return fmt.Errorf("clusterCIDRs: the other nodes would reject node %s: %w; "+
				"if the node was removed, run: consul kv delete %s%s%s", name, err, r.prefix, nodesDir, name)
		}
	}
	return nil
}

// Ping returns an error if Consul is unreachable or has no leader.
func (r *Registry) Ping(ctx context.Context) error {
	_, err := r.readSentinel(ctx)
	return err
}

// CheckIntact returns an error if Consul's data cannot be trusted now. This is the case if Consul has no leader, or if
// the marker key nodes/.keep is missing.
func (r *Registry) CheckIntact(ctx context.Context) error {
	pair, err := r.readSentinel(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("read %s%s: %w", r.prefix, sentinel, err)
	case pair == nil:
		return r.errNoSentinel()
	}
	return nil
}

func (r *Registry) readSentinel(ctx context.Context) (*api.KVPair, error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	pair, meta, err := r.client.KV().Get(r.prefix+sentinel, q)
	if err == nil && !meta.KnownLeader {
		err = consulwatch.ErrNoLeader
	}
	return pair, err
}

func (r *Registry) errNoSentinel() error { return fmt.Errorf("%s%s is missing", r.prefix, sentinel) }

// list reads all Consul keys with a prefix such as "nodes/". The keys of the returned map do not include the prefix.
// list fails if the answer may be incomplete.
func (r *Registry) list(ctx context.Context, dir string) (map[string]*api.KVPair, error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	pairs, meta, err := r.client.KV().List(r.prefix+dir, q)
	switch {
	case err != nil:
		return nil, fmt.Errorf("list %s%s: %w", r.prefix, dir, err)
	case !meta.KnownLeader:
		return nil, fmt.Errorf("list %s%s: %w", r.prefix, dir, consulwatch.ErrNoLeader)
	case meta.ResultsFilteredByACLs:
		return nil, fmt.Errorf("the token may not read all of %s%s", r.prefix, dir)
	}
	all := map[string]*api.KVPair{}
	for _, p := range pairs {
		all[strings.TrimPrefix(p.Key, r.prefix+dir)] = p
	}
	return all, nil
}

var (
	// ErrDenied means that the ACL token has no permission to write a key.
	ErrDenied = errors.New("permission denied")
	// ErrConflict means that our write was rejected, because another process has changed the same keys.
	ErrConflict = errors.New("another process made a change at the same time")
)

// txn runs a Consul transaction, and reports whether it succeeded. If a check-and-set fails, txn returns false and no
// error. If a permission is missing, it returns [ErrDenied] (agent/consul/txn_endpoint.go). In both cases, Consul has
// written nothing. After any other error, the writes may have happened.
func (r *Registry) txn(ctx context.Context, ops api.KVTxnOps) (bool, error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	ok, resp, _, err := r.client.KV().Txn(ops, q)
	if err != nil || ok {
		return ok, err
	}
	for _, e := range resp.Errors {
		if isDenied(e) && e.OpIndex < len(ops) {
			return false, fmt.Errorf("the token may not write %s: %w", ops[e.OpIndex].Key, ErrDenied)
		}
	}
	return false, nil
}

// mustTxn is like txn, but returns [ErrConflict] instead of false if a check-and-set fails.
func (r *Registry) mustTxn(ctx context.Context, ops api.KVTxnOps) error {
	ok, err := r.txn(ctx, ops)
	if err == nil && !ok {
		return ErrConflict
	}
	return err
}

func isDenied(e *api.TxnError) bool {
	return strings.Contains(strings.ToLower(e.What), "permission denied")
}

func queryOptions(ctx context.Context) (*api.QueryOptions, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	return (&api.QueryOptions{}).WithContext(ctx), cancel
}

func blockKey(p netip.Prefix) string {
	return blocksDir + strings.ReplaceAll(p.String(), "/", "-")
}

func parseBlockKey(name string) (netip.Prefix, error) {
	return netip.ParsePrefix(strings.ReplaceAll(name, "-", "/"))
}

func hostKey(a netip.Addr) string { return hostsDir + a.String() }
