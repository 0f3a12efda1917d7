package pods

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/nomad/api"
)

// evictionGrace replaces the grace period of a pod that is evicted to free disk space, as on a kubelet.
const evictionGrace = time.Second

// freeDisk deletes the volumes and logs of an ended pod. If that fails, Nomad's garbage collection does it later.
func (c *Controller) freeDisk(ctx context.Context, alloc *api.Allocation) {
	q := (&api.QueryOptions{Namespace: alloc.Namespace}).WithContext(ctx)
	// Nomad's library fails to decode the empty answer.
	if err := c.Nomad.Allocations().GC(alloc, q); err != nil && !errors.Is(err, io.EOF) {
		c.Log.Warn("deleting the files of an ended pod failed", "allocation", alloc.ID, "error", err)
	}
}
