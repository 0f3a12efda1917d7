package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// disruptionOf returns the disruption of a pod that has an allocation, if any.
func (c *Controller) disruptionOf(p *pass.Pass) (d pass.Disruption) {
	d, shortage := c.disruptions.get(p.Pod.UID), c.shortages.get(p.Pod.UID)
	if s := &p.Pod.Status; d.Reason == "" && slices.Contains(pass.DisruptionReasons, s.Reason) {
		d = pass.StoredDisruption(s)
	}
	a := p.Alloc
	client, gone := c.Fleet.Client(a.NodeID)
	repeat, _ := c.repeatOf(p)
	switch other := p.Replacement(); {
	case gone && a.ClientStatus == api.AllocClientStatusLost && !d.Deletes():
		return pass.Because(pass.ReasonClientLost, fmt.Sprintf("Nomad client %s was declared gone", a.NodeName))
	case d.Reason != "":
		return d
	case p.Lost:
		return pass.Because(pass.ReasonAllocLost, fmt.Sprintf("Nomad has declared allocation %s lost. "+
			"Its containers may still run until client %s confirms their end", a.ID, a.NodeName))
	case (other != nil || p.Migrated()) && !client.Eligible && client.ID != "":
		return pass.Because(pass.ReasonDrained, fmt.Sprintf("Nomad has stopped the pod to drain client %s", a.NodeName))
	case other != nil:
		return pass.Because(pass.ReasonReplaced,
			fmt.Sprintf("Nomad replaced allocation %s (%s) by %s", a.ID, a.DesiredDescription, other.ID))
	case p.Migrated():
		return pass.Because(pass.ReasonReplaced, fmt.Sprintf("Nomad stopped allocation %s (%s)", a.ID, a.DesiredDescription))
	case shortage != "": // also for a Terminating pod, which could fill the disk during its grace period
		return pass.Because(pass.ReasonEvicted, shortage)
	case p.Pod.DeletionTimestamp != nil:
	case p.Containers.Any((*podview.Container).NetworkLost) && !p.FailedToStart(): // otherwise, it can get a new job
		return pass.Because(pass.ReasonNetworkLost, fmt.Sprintf(
			"The pod has lost its network, because Docker or the machine of client %s has restarted", a.NodeName))
	case repeat == podview.RepeatForbidden:
		view, _, _ := c.statusView(p)
		return pass.CannotRepeat(view, a.NodeName)
	case c.vanished(p):
		return pass.Because(pass.ReasonAllocLost, fmt.Sprintf("Client %s no longer has the containers of allocation %s, "+
			"for example because Kubernetes and Nomad were restored to a time before their end", a.NodeName, a.ID))
	case p.LostMount() != "":
		return pass.Because(pass.ReasonMountLost, p.LostMount())
	case p.Surplus:
		return pass.Because(pass.ReasonOutOfPods, fmt.Sprintf(
			"Pod was rejected: Nomad client %s already has %d pods (podsPerClient)", a.NodeName, p.Profile.PodsPerClient))
	case p.Pressured:
		return pass.Because(pass.ReasonEvicted, pass.MessagePressure)
	case c.stoppedByOthers(p):
		return pass.Because(pass.ReasonInterrupted, "Somebody has stopped the pod's Nomad job "+p.Entry.Job.ID)
	default:
		if ct := c.interrupted(p); ct != nil {
			return pass.Because(pass.ReasonInterrupted, fmt.Sprintf("Container %s has exited with code 0 after a signal from "+
				"Nomad or Docker, for example because client %s has shut down", ct.Name, a.NodeName))
		}
		if message := pass.ExceededDiskLimit(p.Pod, c.runsOf(a)); message != "" {
			return pass.Disruption{Reason: pass.ReasonEvicted, Message: message, OwnFault: true}
		}
	}
	return pass.Disruption{}
}

// interrupted returns a container whose interruption would count as a success, or nil.
func (c *Controller) interrupted(p *pass.Pass) *corev1.Container {
	deadline := pass.DeadlineOf(p.Pod, &p.Pod.Status)
	view, _, _ := c.statusView(p)
	for _, k := range view {
		if k.Interrupted && !k.Ephemeral && k.Final(0) && (deadline.IsZero() || p.Now.Before(deadline)) {
			return k.Spec
		}
	}
	return nil
}

// disrupt takes the next step to end a disrupted pod.
func (c *Controller) disrupt(ctx context.Context, p *pass.Pass, d pass.Disruption) (time.Duration, error) {
	if d.Reason == pass.ReasonInterrupted && len(liveAll(p.Entry)) == 0 {
		if _, delay, _ := c.statusView(p); delay > 0 {
			return delay, nil // the exit code is on its way
		}
	}
	p.Disrupted = true
	if c.disruptions.swap(p.Pod.UID, d) != d && p.Pod.Status.Reason != d.Reason {
		c.Recorder.Event(p.Pod, corev1.EventTypeWarning, d.Reason, d.Message)
	}
	status := translate.DisruptedStatus(p.Pod, d.Reason, d.Message, c.Clock.Now())
	if d.OwnFault {
		// The pod itself is at fault, so a Job's pod failure policy must not take this for a disruption.
		status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget
		})
	}
	urgent := d.Reason == pass.ReasonEvicted || c.shortages.get(p.Pod.UID) != ""
	// If a lost client returns, its evicted pods end like any deleted pod.
	orderly := d.Reason == pass.ReasonClientLost && !urgent && !p.Alloc.ClientTerminalStatus() &&
		p.Alloc.DesiredStatus == api.AllocDesiredStatusRun && p.Replacement() == nil
	err := c.patchStatus(ctx, p, status)
	if !orderly { // even if the API server is unreachable, because Nomad may be starting a second copy
		err = errors.Join(err, c.stopJob(ctx, p.Entry.Job))
	}
	if err != nil {
		return 0, err
	}
	switch {
	case d.Deletes() && p.Pod.DeletionTimestamp == nil:
		return 0, c.deletePod(ctx, p.Pod, nil)
	case len(liveAll(p.Entry)) == 0 || c.endOverdue(ctx, p):
		marked := *p.Pod
		marked.Status = status
		last := translate.FailedStatus(&marked, p.Alloc, d.Reason, d.Message, c.facts(p))
		if p.Pod.DeletionTimestamp != nil {
			// Nothing waits for the files of a pod that is gone. But after a missed end, the purge needs the records.
			if d.Reason == pass.ReasonEvicted && len(liveAll(p.Entry)) == 0 {
				c.freeDisk(ctx, p.Alloc)
			}
			return 0, c.removePod(ctx, p, last)
		}
		err := c.patchStatus(ctx, p, last)
		if err == nil && d.Reason == pass.ReasonEvicted {
			c.freeDisk(ctx, p.Alloc)
		}
		return 0, err
	case p.Unconfirmed():
		c.sent.Update(p.Pod.UID, p.Alloc.ID, forgetStop)
		return c.evictWhenDue(ctx, p)
	case orderly:
		return c.endContainers(ctx, p, podview.GracePeriod(p.Pod))
	case urgent:
		return c.killAt(ctx, p.Driver, p.Alloc, c.endBy(p.Pod.UID, evictionGrace).at)
	}
	return c.killAt(ctx, p.Driver, p.Alloc, c.endBy(p.Pod.UID, podview.GracePeriod(p.Pod)).killAt())
}

// deletePod deletes a pod. With a nil grace, the pod becomes Terminating for its own grace period.
func (c *Controller) deletePod(ctx context.Context, pod *corev1.Pod, grace *int64) error {
	err := c.AsNode[pod.Spec.NodeName].CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: grace, Preconditions: &metav1.Preconditions{UID: &pod.UID},
	})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("remove pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return nil
}
