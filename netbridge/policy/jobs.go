package policy

import (
	"context"
	"regexp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/allocaccess"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
)

// job is what the enforcer needs of a Nomad job.
type job struct {
	id string
	// confined is true if the pod's egress rules also hold for its client.
	confined bool
}

// foreignJob represents the ID of an ordinary job that the token cannot read.
const foreignJob = "(foreign)"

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
			found, err := allocaccess.Job(ctx, e.Nomad, allocation)
			if err != nil {
				e.Log.Warn("reading an allocation failed, retrying", "allocation", allocation, "error", err)
				<-ctx.Done()
				e.jobs.Delete(allocation)
			} else if found == nil {
				e.jobs.Store(allocation, job{id: foreignJob})
			} else {
				e.jobs.Store(allocation, job{*found.ID, clientegress.Applies(found)})
			}
			e.wake()
		}()
	}
	return known.(job)
}
