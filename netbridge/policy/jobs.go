package policy

import (
	"context"
	"errors"
	"regexp"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
)

// job is what the enforcer needs of a Nomad job.
type job struct {
	id string
	// confined is true if the pod's egress rules also hold for its client.
	confined bool
}

// podJob matches the ID of a pod's Nomad job (translate.JobID), and captures the pod's UID.
var podJob = regexp.MustCompile(`^k8s-[a-z0-9]+-([0-9a-f-]{36})$`)

// jobOf returns the job of an allocation. If it is not known yet, jobOf returns the zero value and asks Nomad in the
// background, so that an outage of Nomad does not delay new policies.
func (e *Enforcer) jobOf(ctx context.Context, allocation string) job {
	known, asked := e.jobs.LoadOrStore(allocation, job{})
	if !asked {
		go func() {
			ctx, cancel := context.WithTimeout(ctx, recheckInterval)
			defer cancel()
			alloc, _, err := e.Nomad.Allocations().Info(allocation, (&nomadapi.QueryOptions{}).WithContext(ctx))
			if err == nil && alloc.Job == nil {
				err = errors.New("the answer has no job")
			}
			if err != nil {
				e.Log.Warn("reading an allocation failed, retrying", "allocation", allocation, "error", err)
				<-ctx.Done()
				e.jobs.Delete(allocation)
			} else {
				e.jobs.Store(allocation, job{alloc.JobID, clientegress.Applies(alloc.Job)})
			}
			e.wake()
		}()
	}
	return known.(job)
}
