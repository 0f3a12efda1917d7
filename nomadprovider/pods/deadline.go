package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// nomad-kubelet sends a pod's deadline (activeDeadlineSeconds) to the agent. The agent can then stop the pod even while
// nomad-kubelet is down. The deadline cannot be part of the job: users can change it, and we never update a job.

// sendDeadline sends the expiry time of the pod's activeDeadlineSeconds to the agent, unless the agent already has it.
// It returns the retry delay after a failure, or else 0.
func (dv *deliverer) sendDeadline(ctx context.Context, p *pass.Pass, s *corev1.PodStatus) (retryAfter time.Duration) {
	deadline := pass.DeadlineOf(p.Pod, s).UTC()
	if deadline.IsZero() || filesTarget(p) == "" || deadline.Equal(dv.sentTo(p).Deadline) {
		return 0
	}
	d := podtime.Deadline{Stop: deadline, Kill: deadline.Add(podview.GracePeriod(p.Pod))}
	if err := dv.agents.SetDeadline(ctx, p.AgentPod(), d); err != nil {
		dv.log.Debug("sending pod deadline failed, retrying", "pod", p.Pod.UID, "error", err)
		return filesRetry
	}
	dv.sent.Update(p.Pod.UID, p.Alloc.ID, func(r *podagents.Record) { r.Deadline = deadline })
	return 0
}
