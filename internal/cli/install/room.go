package install

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"
)

// checkRoom refuses a setting with which a system job cannot fit on a client of the pools. Nomad would stop the job's
// allocation there, and place no other.
func (c *Clusters) checkRoom(ctx context.Context, setting string, mb int, pools ...string) error {
	clients, err := readRooms(ctx, c.Nomad)
	clients = slices.DeleteFunc(clients, func(c clientRoom) bool {
		return !slices.Contains(pools, api.NodePoolAll) && !slices.Contains(pools, c.NodePool)
	})
	if client := tightest(clients); len(clients) > 0 && int64(mb) > client.total.memoryMB {
		return fmt.Errorf("%s is %d, but Nomad client %s has only %d MB for jobs: give less, in MB",
			setting, mb, client.Name, client.total.memoryMB)
	}
	return err
}

// tightest returns the smallest client that has the runtime. Before any has it, it returns the largest.
func tightest(clients []clientRoom) (client clientRoom) {
	slices.SortFunc(clients, func(a, b clientRoom) int { return cmp.Compare(a.total.memoryMB, b.total.memoryMB) })
	for _, client = range clients {
		if client.hasRuntime {
			break
		}
	}
	return client
}
