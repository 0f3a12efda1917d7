package registry

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// Heartbeat writes the current time to the node's heartbeat key in Consul. It writes at most once in each interval. The
// heartbeat is not in the node's record, because each change of a record wakes the watches of all nodes.
func (r *Registry) Heartbeat(ctx context.Context, id fabric.ID, interval time.Duration) error {
	key := r.prefix + seenDir + string(id)
	q, cancel := queryOptions(ctx)
	defer cancel()
	pair, _, err := r.client.KV().Get(key, q)
	if err != nil {
		return fmt.Errorf("read %s: %w", key, err)
	}
	now := time.Now().UTC()
	if pair != nil {
		if last, err := parseHeartbeat(pair); err == nil && now.Sub(last).Abs() < interval {
			return nil
		}
	}
	// Include nanoseconds, because Consul ignores a write that does not change the value.
	put := &api.KVPair{Key: key, Value: []byte(now.Format(time.RFC3339Nano))}
	if _, err := r.client.KV().Put(put, (&api.WriteOptions{}).WithContext(q.Context())); err != nil {
		return fmt.Errorf("write %s: %w", key, err)
	}
	return nil
}

func parseHeartbeat(p *api.KVPair) (time.Time, error) {
	return time.Parse(time.RFC3339Nano, string(p.Value))
}
