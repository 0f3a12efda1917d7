package pods

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// disrupt takes the next step to end a disrupted pod.
func (c *Controller) disrupt(ctx context.Context, p *pass.Pass, d pass.Cause) (time.Duration, error) {
	if d.Reason == pass.ReasonInterrupted && len(liveAll(p.Entry)) == 0 {
		if _, delay, _ := p.StatusView(); delay > 0 {
			return delay, nil // the exit code is on its way
		}
	}
	p.Disrupted = true
	c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Disruption = d })
	if p.Marks.Disruption != d && p.Pod.Status.Reason != d.Reason {
		c.Recorder.Event(p.Pod, corev1.EventTypeWarning, d.Reason, d.Message)
	}
	status := translate.DisruptedStatus(p.Pod, d.Reason, d.Message, c.Clock.Now())
	if d.OwnFault {
		// The pod itself is at fault, so a Job's pod failure policy must not take this for a disruption.
		status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget
		})
	}
	urgent := d.Reason == pass.ReasonEvicted || p.Marks.Shortage != ""
	// If a lost client returns, its evicted pods end like any deleted pod.
	orderly := d.Reason == pass.ReasonClientLost && !urgent && !p.Alloc.ClientTerminalStatus() &&
		p.Alloc.DesiredStatus == api.AllocDesiredStatusRun && p.Replacement() == nil
	err := c.status.Patch(ctx, p, status)
	if !orderly { // even if the API server is unreachable, because Nomad may be starting a second copy
		err = errors.Join(err, c.jobs.Stop(ctx, p.Entry.Job))
	}
	if err != nil {
		return 0, err
	}
	switch {
	case d.Deletes() && p.Pod.DeletionTimestamp == nil:
		return 0, c.status.DeletePod(ctx, p.Pod, nil)
	case len(liveAll(p.Entry)) == 0 || c.stopper.endOverdue(ctx, p):
		marked := *p.Pod
		marked.Status = status
		last := translate.FailedStatus(&marked, p.Alloc, d.Reason, d.Message, p.Facts())
		if p.Pod.DeletionTimestamp != nil {
			// Nothing waits for the files of a pod that is gone. But after a missed end, the purge needs the records.
			if d.Reason == pass.ReasonEvicted && len(liveAll(p.Entry)) == 0 {
				c.jobs.FreeDisk(ctx, p.Alloc)
			}
			return 0, c.removePod(ctx, p, last)
		}
		err := c.status.Patch(ctx, p, last)
		if err == nil && d.Reason == pass.ReasonEvicted {
			c.jobs.FreeDisk(ctx, p.Alloc)
		}
		return 0, err
	case p.Unconfirmed():
		c.sent.Update(p.Pod.UID, p.Alloc.ID, forgetStop)
		return c.evictWhenDue(ctx, p)
	case orderly:
		return c.stopper.endContainers(ctx, p, podview.GracePeriod(p.Pod))
	case urgent:
		return c.stopper.killAt(ctx, p.Driver, p.Alloc, c.stopper.endBy(p.Pod.UID, evictionGrace).at)
	}
	return c.stopper.killAt(ctx, p.Driver, p.Alloc, c.stopper.endBy(p.Pod.UID, podview.GracePeriod(p.Pod)).killAt())
}
