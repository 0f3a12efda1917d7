package prove

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/feasible"
)

func probeDryRun(ctx context.Context, t *trial) error {
	clients, _, err := t.nomad.Nodes().List(query(ctx))
	if err != nil {
		return fmt.Errorf("list the clients: %w", err)
	}
	var ids []string
	for _, c := range clients {
		ids = append(ids, c.ID)
	}
	j := t.job(container(idle))
	if got, err := feasible.ForJob(ctx, t.nomad, j.spec, ids); !slices.Equal(got, []string{t.node}) {
		return fmt.Errorf("want only the client %s, got %v and the error %v", t.node, got, err)
	}
	j.group.Tasks[0].Driver = "missing"
	if got, err := feasible.ForJob(ctx, t.nomad, j.spec, ids); !errors.Is(err, feasible.ErrNone) {
		return fmt.Errorf("want no client for an unknown driver, got %v and the error %v", got, err)
	}
	return nil
}
