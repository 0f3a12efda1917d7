package nomadclients

import (
	"context"
	"fmt"
	"path"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
)

// callTimeout is the timeout of PoolExists, MemoryOversubscription and ServerVersion.
const callTimeout = 5 * time.Second

// PoolExists reports whether the given node pool exists in Nomad.
func (c *Clients) PoolExists(ctx context.Context, pool string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, _, err := c.nomad.NodePools().Info(pool, (&api.QueryOptions{}).WithContext(ctx))
	if connect.Status(err) == 404 {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read Nomad's node pool %q: %w", pool, err)
	}
	return true, nil
}

// MemoryOversubscription reports whether Nomad's scheduler uses memory_max in a pool. The pool's setting overrides the
// cluster's setting.
func (c *Clients) MemoryOversubscription(ctx context.Context, pool string) (bool, error) {
	return MemoryOversubscription(ctx, c.nomad, pool)
}

// MemoryOversubscription reports whether Nomad's scheduler uses memory_max in a pool. The pool's setting overrides the
// cluster's setting.
func MemoryOversubscription(ctx context.Context, nomad *api.Client, pool string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	q := (&api.QueryOptions{}).WithContext(ctx)
	if p, _, err := nomad.NodePools().Info(pool, q); err == nil && p.SchedulerConfiguration != nil &&
		p.SchedulerConfiguration.MemoryOversubscriptionEnabled != nil {
		return *p.SchedulerConfiguration.MemoryOversubscriptionEnabled, nil
	}
	conf, _, err := nomad.Operator().SchedulerGetConfiguration(q)
	if err != nil {
		return false, fmt.Errorf("read Nomad's scheduler configuration: %w", err)
	}
	return conf.SchedulerConfig != nil && conf.SchedulerConfig.MemoryOversubscriptionEnabled, nil
}

// ServerVersion returns the lowest version among Nomad's servers.
func (c *Clients) ServerVersion(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return connect.NomadVersion(ctx, c.nomad)
}

// Region returns the name of the Nomad region that the API client connects to. The name is empty if there are several
// regions and the token cannot read the Nomad agent's settings.
func (c *Clients) Region() (string, error) {
	if region, err := c.nomad.Agent().Region(); err == nil && region != "" {
		return region, nil
	}
	regions, err := c.nomad.Regions().List()
	if err != nil {
		return "", fmt.Errorf("list Nomad's regions: %w", err)
	}
	if len(regions) == 1 {
		return regions[0], nil
	}
	return "", nil
}

// InPool reports whether clientPool matches pool, and clientDatacenter matches an entry of datacenters. An entry can be
// a pattern such as "dc*", as in a Nomad job. An empty list matches every datacenter.
func InPool(clientPool, clientDatacenter, pool string, datacenters []string) bool {
	if pool != api.NodePoolAll && clientPool != pool {
		return false
	}
	if len(datacenters) == 0 {
		return true
	}
	for _, dc := range datacenters {
		if ok, err := path.Match(dc, clientDatacenter); err == nil && ok {
			return true
		}
	}
	return false
}
