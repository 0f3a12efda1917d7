package registry

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// List reads the published node records once. If this node's own record is missing, the result's field Incomplete wraps
// [ErrNoRecord].
func (r *Registry) List(ctx context.Context, self fabric.ID) (List, error) {
	q, cancel := queryOptions(ctx)
	defer cancel()
	pairs, meta, err := r.client.KV().List(r.prefix+nodesDir, q)
	if err != nil {
		return List{}, fmt.Errorf("list %s%s: %w", r.prefix, nodesDir, err)
	}
	w := Watcher{Registry: r, Self: self}
	return w.listFrom(w.parse(answer{pairs, meta})), nil
}

// Owners returns the current owners of all reserved address blocks and overlay addresses.
func (r *Registry) Owners(ctx context.Context) (map[netip.Prefix]fabric.ID, map[netip.Addr]fabric.ID, error) {
	blocks, hosts, err := r.claims(ctx)
	if err != nil {
		return nil, nil, err
	}
	b, h := map[netip.Prefix]fabric.ID{}, map[netip.Addr]fabric.ID{}
	for p, o := range blocks {
		if o.State != Released {
			b[p] = o.Node
		}
	}
	for a, o := range hosts {
		if o.State != Released {
			h[a] = o.Node
		}
	}
	return b, h, nil
}

// DeniedWrites tests whether the Consul token may write the keys that the node's agent needs. It returns the denied
// keys. The test changes nothing: it sends check-and-set writes with an index that never matches. Consul checks the
// permissions before the index (agent/consul/txn_endpoint.go, preCheck).
func (r *Registry) DeniedWrites(ctx context.Context, id fabric.ID, nodeTokens bool) (denied []string, err error) {
	// The agent must be able to reserve any block or overlay address. Test this with the invented name "-".
	keys := []string{nodesDir + string(id), blocksDir + "-", hostsDir + "-", seenDir + string(id)}
	if nodeTokens {
		keys = []string{nodesDir + string(id), seenDir + string(id)}
	}
	var ops api.KVTxnOps
	for _, k := range keys {
		ops = append(ops, &api.KVTxnOp{Verb: api.KVCAS, Key: r.prefix + k, Value: []byte("{}"), Index: math.MaxInt64})
	}
	q, cancel := queryOptions(ctx)
	defer cancel()
	ok, resp, _, err := r.client.KV().Txn(ops, q)
	switch {
	case err != nil:
		return nil, fmt.Errorf("check write permissions below %s: %w", r.prefix, err)
	case ok:
		return nil, errors.New("check write permissions: consul accepted a write with an impossible index")
	}
	for _, e := range resp.Errors {
		if isDenied(e) && e.OpIndex < len(keys) {
			denied = append(denied, r.prefix+keys[e.OpIndex])
		}
	}
	return denied, nil
}
