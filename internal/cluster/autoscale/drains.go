package autoscale

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
)

// distantDeadline cannot stop a job that our token does not see.
const distantDeadline = 100 * 365 * 24 * time.Hour

// endIdleDrain ends a drain without a deadline that has nothing left to wait for. Nomad 1.6.3 overlooks the end of an
// allocation whose job was stopped just before the drain began. The Autoscaler then waits for good, and scales in
// neither direction. Nomad looks at the client again only if the settings of its drain change.
func endIdleDrain(ctx context.Context, nomad *api.Client, client string) error {
	q := (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx)
	node, _, err := nomad.Nodes().Info(client, q)
	if err != nil || node.DrainStrategy == nil || node.DrainStrategy.Deadline != 0 {
		return err
	}
	allocs, _, err := nomad.Nodes().Allocations(client, q)
	if err != nil || slices.ContainsFunc(allocs, delaysDrain) {
		return err
	}
	spec := &api.DrainSpec{Deadline: distantDeadline, IgnoreSystemJobs: node.DrainStrategy.IgnoreSystemJobs}
	_, err = nomad.Nodes().UpdateDrain(client, spec, false, (&api.WriteOptions{}).WithContext(ctx))
	return err
}

func delaysDrain(a *api.Allocation) bool {
	return !a.ClientTerminalStatus() && *a.Job.Type != api.JobTypeSystem
}
