package devcluster

import (
	"context"
	"net/netip"

	"golang.org/x/sync/errgroup"
)

// Servers returns the names of the components that are Nomad servers. The first one is [Nomad]. Their HTTP APIs have
// the addresses 127.0.0.1, 127.0.0.2 and so on, and the same port.
func (c *Cluster) Servers() (names []string) {
	for _, a := range c.agents() {
		if a.server {
			names = append(names, a.component)
		}
	}
	return names
}

// serverAddress returns the address on the cluster's bridge at which other Nomad agents reach a server.
func (c *Cluster) serverAddress(index int) string {
	address := netip.MustParseAddr(c.nodeIP()).As4()
	address[3] += byte(index)
	return netip.AddrFrom4(address).String()
}

// startServers starts all servers at once, because none is ready before they have elected a leader.
func (c *Cluster) startServers(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for i, name := range c.Servers() {
		g.Go(func() error {
			if i > 0 {
				if err := ip(ctx, "address", "replace", c.serverAddress(i)+"/32", "dev", c.bridge()); err != nil {
					return err
				}
			}
			return c.Start(ctx, name)
		})
	}
	return g.Wait()
}
