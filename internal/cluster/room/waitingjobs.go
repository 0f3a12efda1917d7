package room

import (
	"context"
	"maps"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// mostPoolLookups limits the jobs that one pass reads for their pool.
const mostPoolLookups = 20

// A waitingJob is a Nomad job that waits for room. The zero value can run on any client.
type waitingJob struct {
	pool        string
	datacenters []string
}

// fits reports whether the job would look for room on a client.
func (j waitingJob) fits(c nomadclients.ClientInfo) bool {
	return (j.pool == "" || j.pool == api.NodePoolAll || j.pool == c.Pool) &&
		(len(j.datacenters) == 0 || slices.Contains(j.datacenters, c.Datacenter))
}

// waitingJobs returns the jobs that wait for room, as far as the token can see. If in doubt, one waits for any client.
func (r holder) waitingJobs(ctx context.Context) (jobs []waitingJob) {
	list, _, err := r.nomad.Evaluations().List((&api.QueryOptions{
		Namespace: api.AllNamespacesNamespace, Params: map[string]string{"status": api.EvalStatusBlocked},
	}).WithContext(ctx))
	if err != nil {
		return []waitingJob{{}}
	}
	lookups := 0
	for _, e := range list {
		if _, _, ofPod := translate.Owner(r.cluster, e.JobID); ofPod || nomadclients.IsHold(e.JobID) {
			continue
		}
		for _, failure := range e.FailedTGAllocs {
			if failure.NodesExhausted == 0 {
				continue
			}
			j := waitingJob{failure.NodePool, slices.Collect(maps.Keys(failure.NodesAvailable))}
			if j.pool == "" && lookups < mostPoolLookups { // Nomad 1.6 does not name the pool there
				lookups++
				job, _, err := r.nomad.Jobs().Info(e.JobID, (&api.QueryOptions{Namespace: e.Namespace}).WithContext(ctx))
				if err == nil && job.NodePool != nil {
					j.pool = *job.NodePool
				}
			}
			jobs = append(jobs, j)
			break // all groups have the pool and the datacenters of their job
		}
	}
	return jobs
}

// anyFits reports whether one of the jobs would look for room on a client.
func anyFits(jobs []waitingJob, c nomadclients.ClientInfo) bool {
	return slices.ContainsFunc(jobs, func(j waitingJob) bool { return j.fits(c) })
}
