package pods

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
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

// withFailure returns the back-off state after the given allocation has failed. If that failure is already counted, it
// returns r unchanged.
func (r retry) withFailure(alloc string, now time.Time) retry {
	if r.alloc == alloc {
		return r
	}
	// Wait 10 s after the first failure, as a kubelet does after a failed image pull. Backoff(0) and Backoff(1) return
	// no delay, so start with Backoff(2).
	delay := podtime.Backoff(r.failures + 2)
	return retry{alloc: alloc, failures: r.failures + 1, at: now.Add(delay)}
}

// failedToStart reports whether the allocation has ended with a start failure before any container of the pod has run.
func failedToStart(pod *corev1.Pod, alloc *api.Allocation) bool {
	failed := false
	for _, ct := range containersOf(pod) {
		ts := alloc.TaskStates[translate.TaskName(ct.Name)]
		if ts == nil {
			continue
		}
		if !ts.StartedAt.IsZero() {
			return false
		}
		failed = failed || alloc.ClientTerminalStatus() && slices.ContainsFunc(ts.Events, translate.IsStartFailure)
	}
	return failed
}

// clientAtFault reports whether an allocation has failed because its client had no Docker, or no network for it. The
// back-off then does not grow, so that the pod starts soon after the client has recovered.
func clientAtFault(alloc *api.Allocation) bool {
	for _, ts := range alloc.TaskStates {
		for _, e := range ts.Events {
			if e.Type == api.TaskSetupFailure || assume.NoDocker.In(e.DisplayMessage) {
				return true
			}
		}
	}
	return false
}

// recreateJob replaces a job that failed to start. It reports the failure in the pod's status, waits for the back-off,
// and purges the job. Nomad's event for the purge requeues the pod, and the next pass registers a new job.
func (c *Controller) recreateJob(ctx context.Context, p *pass) (time.Duration, error) {
	var r retry
	c.withState(p.pod.UID, func(s *podState) {
		delete(c.starting, p.pod.UID)
		if s.jobRetry.alloc != p.alloc.ID && clientAtFault(p.alloc) {
			s.jobRetry.failures = 0
		}
		s.jobRetry = s.jobRetry.withFailure(p.alloc.ID, c.Clock.Now())
		r = s.jobRetry
	})
	left := r.at.Sub(c.Clock.Now())
	ended := len(live(p.entry)) == 0
	if ended || left <= 0 {
		if err := c.stopJob(ctx, p.entry.Job); err != nil {
			return 0, err
		}
	}
	facts := c.facts(p)
	facts.Retrying, facts.FailedStarts = true, uint64(r.failures)
	if err := c.patchStatus(ctx, p, translate.Status(p.pod, p.alloc, facts)); err != nil {
		return 0, err
	}
	if left > 0 {
		return left, nil
	}
	if !ended {
		return 0, nil // the pod is requeued when the allocation ends
	}
	c.withState(p.pod.UID, func(s *podState) {
		s.projected, s.items, s.refreshAt = false, nil, time.Time{}
	})
	return 0, c.purge(ctx, p.entry)
}
