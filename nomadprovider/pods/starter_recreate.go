package pods

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A container can fail to start, for example because its image cannot be pulled. A kubelet then retries without limit.
// Nomad does not retry errors that it considers permanent. It also does not retry if the job turns restarts off. To
// keep retrying, the controller replaces the job. This is safe only if no container of the pod has ever started.

// retry is the back-off state for replacing a job that failed to start.
type retry struct {
	alloc    string // the ID of the allocation that failed last
	failures int
	at       time.Time // when to create the next job
}

// backoffs has the retries of each pod, by job ID.
type backoffs struct{ perpod.Map[map[string]retry] }

// count returns the back-off of a job after an allocation has failed. It counts each allocation once. If the
// client is at fault, the back-off does not grow, so that the pod starts soon after the client has recovered.
func (b *backoffs) count(uid types.UID, job, alloc string, clientAtFault bool, now time.Time) retry {
	r := b.Get(uid)[job]
	if r.alloc == alloc {
		return r
	}
	if clientAtFault {
		r.failures = 0
	}
	// Wait 10 s after the first failure, as a kubelet does after a failed image pull. Backoff(0) and Backoff(1) return
	// no delay, so start with Backoff(2).
	r = retry{alloc: alloc, failures: r.failures + 1, at: now.Add(podtime.Backoff(r.failures + 2))}
	b.Swap(uid, perpod.With(b.Get(uid), job, r))
	return r
}

// recreateJob replaces a job that failed to start. It reports the failure in the pod's status, waits for the back-off,
// and purges the job. Nomad's event for the purge requeues the pod, and the next pass registers a new job.
func (sr *starter) recreateJob(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	sr.status.EndDelay(p.Pod.UID)
	clientAtFault := p.Containers.Any((*podview.Container).ClientAtFault)
	r := sr.retries.count(p.Pod.UID, p.Entry.Job.ID, p.Alloc.ID, clientAtFault, sr.clock.Now())
	left := r.at.Sub(sr.clock.Now())
	ended := len(live(p.Entry)) == 0
	if ended || left <= 0 {
		if err := sr.jobs.Stop(ctx, p.Entry.Job); err != nil {
			return 0, err
		}
	}
	facts := p.Facts()
	facts.Retrying, facts.FailedStarts = true, uint64(r.failures)
	if err := sr.status.Patch(ctx, p, translate.Status(p.Pod, p.Alloc, facts)); err != nil {
		return 0, err
	}
	if left > 0 {
		return left, nil
	}
	if !ended {
		return 0, nil // the pod is requeued when the allocation ends
	}
	sr.deliverer.startOver(p.Pod.UID)
	return 0, sr.jobs.Purge(ctx, p.Entry)
}
