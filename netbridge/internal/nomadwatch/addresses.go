package nomadwatch

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// ClientWith returns a Nomad client other than self that has an address in [netstore.AddressesMeta], or "".
func ClientWith(ctx context.Context, nomad *nomadapi.Client, address netip.Prefix, self fabric.ID) (fabric.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // leaves an agent time to claim its other addresses
	defer cancel()
	filter := fmt.Sprintf("%q in Meta and Meta[%[1]q] contains %q", netstore.AddressesMeta, address)
	clients, _, err := nomad.Nodes().List((&nomadapi.QueryOptions{Filter: filter}).WithContext(ctx))
	if err != nil {
		return "", fmt.Errorf("list Nomad's clients: %w", err)
	}
	for _, c := range clients {
		if c.ID != self.Name() {
			return fabric.ID(fabric.KindNomad + "/" + c.ID), nil
		}
	}
	return "", nil
}
