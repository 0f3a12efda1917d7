package pods

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nomad-kubelet sends a pod's deadline (activeDeadlineSeconds) to the agent. The agent can then stop the pod even while
// nomad-kubelet is down. The deadline cannot be part of the job: users can change it, and we never update a job.

// activeDeadline returns the time until the pod's activeDeadlineSeconds expires (0 if there is no limit), and whether
// it has expired. A pod that has ended before its deadline never expires.
func (c *Controller) activeDeadline(p *pass.Pass, s *corev1.PodStatus) (left time.Duration, expired bool) {
	deadline := pass.DeadlineOf(p.Pod, s)
	if deadline.IsZero() {
		return 0, false
	}
	ended := p.Alloc != nil && p.Alloc.ClientTerminalStatus() || translate.Finished(p.Pod, s)
	if end := pass.LastEnd(p.Pod, s); ended && !c.expired.get(p.Pod.UID) && !end.IsZero() {
		// The end is by the client's clock.
		return 0, !c.Clock.Now().Before(deadline) && !end.Before(cmp.Or(p.Expiry(), deadline))
	}
	left = deadline.Sub(c.Clock.Now())
	c.expired.swap(p.Pod.UID, left <= 0)
	return max(left, 0), left <= 0
}

// unlessExpired calls the function `step`, or fails the pod if activeDeadlineSeconds has expired. Use it only for a pod
// that has no running container.
func (c *Controller) unlessExpired(
	ctx context.Context, p *pass.Pass, step func(context.Context, *pass.Pass) (time.Duration, error),
) (time.Duration, error) {
	left, expired := c.activeDeadline(p, &p.Pod.Status)
	if expired {
		return 0, c.failExpired(ctx, p)
	}
	requeueAfter, err := step(ctx, p)
	return sooner(requeueAfter, left), err
}

func (c *Controller) failExpired(ctx context.Context, p *pass.Pass) error {
	return c.fail(ctx, p, "DeadlineExceeded", "Pod was active on the node longer than the specified deadline")
}

// sendDeadline sends the expiry time of the pod's activeDeadlineSeconds to the agent, unless the agent already has it.
// It returns the retry delay after a failure, or else 0.
func (c *Controller) sendDeadline(ctx context.Context, p *pass.Pass, s *corev1.PodStatus) (retryAfter time.Duration) {
	deadline := pass.DeadlineOf(p.Pod, s).UTC()
	if deadline.IsZero() || filesTarget(p) == "" || deadline.Equal(c.sentTo(p).Deadline) {
		return 0
	}
	d := podtime.Deadline{Stop: deadline, Kill: deadline.Add(podview.GracePeriod(p.Pod))}
	if err := c.agents.SetDeadline(ctx, p.AgentPod(), d); err != nil {
		c.Log.Debug("sending pod deadline failed, retrying", "pod", p.Pod.UID, "error", err)
		return filesRetry
	}
	c.sent.Update(p.Pod.UID, p.Alloc.ID, func(r *podagents.Record) { r.Deadline = deadline })
	return 0
}
