package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

const (
	podsDir      = "pods/"
	podsSentinel = podsDir + ".keep"
)

// parsePods returns the addresses in the keys below pods/. It also reports whether they are complete.
func (r *Registry) parsePods(pairs []*api.KVPair) (pods fabric.Pods, complete bool) {
	pods = fabric.Pods{}
	for _, p := range pairs {
		key := strings.TrimPrefix(p.Key, r.prefix)
		var addresses []netip.Addr
		if key == podsSentinel {
			complete = true
		} else if json.Unmarshal(p.Value, &addresses) == nil {
			pods[fabric.ID(strings.TrimPrefix(key, podsDir))] = addresses
		}
	}
	return pods, complete
}

// WatchPods calls handle with the addresses of the pods after each change, until ctx ends. It skips answers that may
// be incomplete, so the caller keeps its routes if Consul has lost its data.
func (r *Registry) WatchPods(ctx context.Context, handle func(fabric.Pods)) {
	w := &Watcher{Registry: r, Health: func(error) {}} // the watch of the records reports outages
	w.watch(ctx, podsDir, w.ping(ctx, 1)[0], func(a answer) {
		if pods, complete := r.parsePods(a.pairs); complete && !a.meta.ResultsFilteredByACLs {
			handle(pods)
		}
	})
}

// UpdatePods reads the addresses of the pods, passes them to update, and writes the differences of the result.
func (r *Registry) UpdatePods(ctx context.Context, update func(published fabric.Pods) fabric.Pods) error {
	keys, err := r.list(ctx, podsDir)
	if err != nil {
		return err
	}
	have, complete := r.parsePods(slices.Collect(maps.Values(keys)))
	want := update(have)
	// Write the nodes that lose an address first. If the changes need several transactions, an address that moves
	// should not be listed twice in between.
	var losing, others api.KVTxnOps
	for id := range have {
		if _, ok := want[id]; !ok {
			losing = append(losing, &api.KVTxnOp{Verb: api.KVDelete, Key: r.prefix + podsDir + string(id)})
		}
	}
	for id, addresses := range want {
		if slices.Equal(have[id], addresses) {
			continue
		}
		value, _ := json.Marshal(addresses) // addresses always marshal
		op := &api.KVTxnOp{Verb: api.KVSet, Key: r.prefix + podsDir + string(id), Value: value}
		if slices.ContainsFunc(have[id], func(a netip.Addr) bool { return !slices.Contains(addresses, a) }) {
			losing = append(losing, op)
		} else {
			others = append(others, op)
		}
	}
	if !complete {
		others = append(others, &api.KVTxnOp{Verb: api.KVSet, Key: r.prefix + podsSentinel, Value: []byte("{}")})
	}
	for chunk := range slices.Chunk(append(losing, others...), maxTxnOps) {
		if err := r.mustTxn(ctx, chunk); err != nil {
			return fmt.Errorf("publish the addresses of pods: %w", err)
		}
	}
	return nil
}
