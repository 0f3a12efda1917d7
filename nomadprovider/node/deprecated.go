package node

import (
	"context"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
)

// The names in this file remain for other programs (docs/reference/compatibility.md).

// Clients is [nomadclients.Clients].
type Clients = nomadclients.Clients

// ClientInfo is [nomadclients.ClientInfo].
type ClientInfo = nomadclients.ClientInfo

// NewClients is [nomadclients.New].
func NewClients(nomad *api.Client, log hclog.Logger, clk clock.WithTicker) *Clients {
	return nomadclients.New(nomad, log, clk)
}

// MemoryOversubscription is [nomadclients.MemoryOversubscription].
func MemoryOversubscription(ctx context.Context, nomad *api.Client, pool string) (bool, error) {
	return nomadclients.MemoryOversubscription(ctx, nomad, pool)
}

// InPool is [nomadclients.InPool].
func InPool(clientPool, clientDatacenter, pool string, datacenters []string) bool {
	return nomadclients.InPool(clientPool, clientDatacenter, pool, datacenters)
}
