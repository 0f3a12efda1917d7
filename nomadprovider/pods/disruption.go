package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A disruption ends a pod that would otherwise go on. The controller first writes the reason into the pod's status, so
// that a new leader knows it, too. The pod becomes Failed only when its containers have ended, and whatever their exit
// codes are. So a StatefulSet never has two copies of a pod, and a Job never counts an interrupted pod as a success.

// The reasons of disruptions, besides reasonReplaced.
const (
	reasonClientLost  = "NomadClientLost"
	reasonDrained     = "NomadClientDrained"
	reasonAllocLost   = "NomadAllocationLost"
	reasonNetworkLost = "NetworkLost"
	reasonMountLost   = "VolumeMountLost"
	reasonInterrupted = "ContainerInterrupted"
	reasonOutOfPods   = "OutOfpods" // as on a kubelet
	reasonEvicted     = "Evicted"   // as on a kubelet
)

var disruptionReasons = []string{
	reasonClientLost, reasonDrained, reasonAllocLost, reasonNetworkLost, reasonOutOfPods, reasonEvicted, reasonReplaced,
	reasonInterrupted, reasonMountLost, reasonLost,
}

// disruption is why a pod must end. The zero value means that it need not.
type disruption struct {
	reason, message string
	// ownFault is true if the pod has exceeded one of its own limits.
	ownFault bool
}

func because(reason, message string) disruption { return disruption{reason: reason, message: message} }

// storedDisruption reads a status of an earlier leader. Only its message tells a limit from a shortage.
func storedDisruption(s *corev1.PodStatus) disruption {
	shortage := strings.HasPrefix(s.Message, diskwatch.MessageLowOn) || s.Message == messagePressure
	return disruption{s.Reason, s.Message, s.Reason == reasonEvicted && !shortage}
}

// deletes reports whether the pod is also deleted, as Kubernetes deletes the pods of a lost or drained Node.
func (d disruption) deletes() bool { return d.reason == reasonClientLost || d.reason == reasonDrained }

// cannotRepeat is for [podview.RepeatForbidden].
func cannotRepeat(containers podview.View, client string) disruption {
	const forbidden = ", and restartPolicy Never forbids to run the init containers again"
	inKernel := func(k *podview.Container) bool { return k.Run.Kernel != "" }
	switch {
	case containers.Any(func(k *podview.Container) bool {
		return inKernel(k) && (k.State == podview.Running || k.Record.Pending)
	}):
		return disruption{} // only its exit, which is on the way, shows who is at fault
	case containers.Any(func(k *podview.Container) bool { exit, _ := k.LastExit(); return inKernel(k) && exit.OOMKilled }):
		return disruption{reasonEvicted, "The pod has exceeded its memory limit" + forbidden, true}
	case containers.Any(inKernel):
		return because(reasonNetworkLost, "The pod's own kernel has ended"+forbidden)
	}
	return because(reasonNetworkLost, "Docker or the machine of client "+client+" has restarted"+forbidden)
}

// disruptionOf returns the disruption of a pod that has an allocation, if any.
func (c *Controller) disruptionOf(p *pass) (d disruption) {
	d, shortage := c.disruptions.get(p.pod.UID), c.shortages.get(p.pod.UID)
	if s := &p.pod.Status; d.reason == "" && slices.Contains(disruptionReasons, s.Reason) {
		d = storedDisruption(s)
	}
	a := p.alloc
	client, gone := c.Fleet.Client(a.NodeID)
	repeat, _ := c.repeatOf(p)
	switch other := p.replacement(); {
	case gone && a.ClientStatus == api.AllocClientStatusLost && !d.deletes():
		return because(reasonClientLost, fmt.Sprintf("Nomad client %s was declared gone", a.NodeName))
	case d.reason != "":
		return d
	case p.lost:
		return because(reasonAllocLost, fmt.Sprintf("Nomad has declared allocation %s lost. "+
			"Its containers may still run until client %s confirms their end", a.ID, a.NodeName))
	case (other != nil || p.migrated()) && !client.Eligible && client.ID != "":
		return because(reasonDrained, fmt.Sprintf("Nomad has stopped the pod to drain client %s", a.NodeName))
	case other != nil:
		return because(reasonReplaced,
			fmt.Sprintf("Nomad replaced allocation %s (%s) by %s", a.ID, a.DesiredDescription, other.ID))
	case p.migrated():
		return because(reasonReplaced, fmt.Sprintf("Nomad stopped allocation %s (%s)", a.ID, a.DesiredDescription))
	case shortage != "": // also for a Terminating pod, which could fill the disk during its grace period
		return because(reasonEvicted, shortage)
	case p.pod.DeletionTimestamp != nil:
	case p.containers.Any((*podview.Container).NetworkLost) && !p.failedToStart(): // otherwise, it can get a new job
		return because(reasonNetworkLost, fmt.Sprintf(
			"The pod has lost its network, because Docker or the machine of client %s has restarted", a.NodeName))
	case repeat == podview.RepeatForbidden:
		view, _, _ := c.statusView(p)
		return cannotRepeat(view, a.NodeName)
	case c.vanished(p):
		return because(reasonAllocLost, fmt.Sprintf("Client %s no longer has the containers of allocation %s, "+
			"for example because Kubernetes and Nomad were restored to a time before their end", a.NodeName, a.ID))
	case p.lostMount() != "":
		return because(reasonMountLost, p.lostMount())
	case p.surplus:
		return because(reasonOutOfPods, fmt.Sprintf(
			"Pod was rejected: Nomad client %s already has %d pods (podsPerClient)", a.NodeName, p.profile.PodsPerClient))
	case p.pressured:
		return because(reasonEvicted, messagePressure)
	case c.stoppedByOthers(p):
		return because(reasonInterrupted, "Somebody has stopped the pod's Nomad job "+p.entry.Job.ID)
	default:
		if ct := c.interrupted(p); ct != nil {
			return because(reasonInterrupted, fmt.Sprintf("Container %s has exited with code 0 after a signal from "+
				"Nomad or Docker, for example because client %s has shut down", ct.Name, a.NodeName))
		}
		if message := exceededDiskLimit(p.pod, c.runsOf(a)); message != "" {
			return disruption{reasonEvicted, message, true}
		}
	}
	return disruption{}
}

// interrupted returns a container whose interruption would count as a success, or nil.
func (c *Controller) interrupted(p *pass) *corev1.Container {
	deadline := deadlineOf(p.pod, &p.pod.Status)
	view, _, _ := c.statusView(p)
	for _, k := range view {
		if k.Interrupted && !k.Ephemeral && k.Final(0) && (deadline.IsZero() || p.now.Before(deadline)) {
			return k.Spec
		}
	}
	return nil
}

// replacement returns the allocation that Nomad has created to replace p.alloc, or nil. Even with rescheduling off,
// Nomad replaces an allocation if somebody stops it or drains its client. The pod cannot use the new allocation,
// because a pod's IP address must not change.
//
// Nomad also replaces an allocation that has succeeded while its client was disconnected. That does not count.
func (p *pass) replacement() *api.Allocation {
	if p.alloc.ClientStatus == api.AllocClientStatusComplete && p.alloc.DesiredStatus == api.AllocDesiredStatusRun {
		return nil
	}
	for _, a := range p.entry.Allocs {
		if a.ID != p.alloc.ID && !a.ClientTerminalStatus() && a.DesiredStatus == api.AllocDesiredStatusRun {
			return a
		}
	}
	return nil
}

// migrated reports whether Nomad has stopped the allocation for a drain, for `nomad alloc stop`, or to preempt it. This
// also holds if no client has room for a replacement.
func (p *pass) migrated() bool {
	return p.alloc.DesiredStatus == api.AllocDesiredStatusEvict ||
		p.alloc.DesiredStatus == api.AllocDesiredStatusStop && assume.Migrated.In(p.alloc.DesiredDescription)
}

// disrupt takes the next step to end a disrupted pod.
func (c *Controller) disrupt(ctx context.Context, p *pass, d disruption) (time.Duration, error) {
	if d.reason == reasonInterrupted && len(liveAll(p.entry)) == 0 {
		if _, delay, _ := c.statusView(p); delay > 0 {
			return delay, nil // the exit code is on its way
		}
	}
	p.disrupted = true
	if c.disruptions.swap(p.pod.UID, d) != d && p.pod.Status.Reason != d.reason {
		c.Recorder.Event(p.pod, corev1.EventTypeWarning, d.reason, d.message)
	}
	status := translate.DisruptedStatus(p.pod, d.reason, d.message, c.Clock.Now())
	if d.ownFault {
		// The pod itself is at fault, so a Job's pod failure policy must not take this for a disruption.
		status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget
		})
	}
	urgent := d.reason == reasonEvicted || c.shortages.get(p.pod.UID) != ""
	// If a lost client returns, its evicted pods end like any deleted pod.
	orderly := d.reason == reasonClientLost && !urgent && !p.alloc.ClientTerminalStatus() &&
		p.alloc.DesiredStatus == api.AllocDesiredStatusRun && p.replacement() == nil
	err := c.patchStatus(ctx, p, status)
	if !orderly { // even if the API server is unreachable, because Nomad may be starting a second copy
		err = errors.Join(err, c.stopJob(ctx, p.entry.Job))
	}
	if err != nil {
		return 0, err
	}
	switch {
	case d.deletes() && p.pod.DeletionTimestamp == nil:
		return 0, c.deletePod(ctx, p.pod, nil)
	case len(liveAll(p.entry)) == 0 || c.endOverdue(ctx, p):
		marked := *p.pod
		marked.Status = status
		last := translate.FailedStatus(&marked, p.alloc, d.reason, d.message, c.facts(p))
		if p.pod.DeletionTimestamp != nil {
			// Nothing waits for the files of a pod that is gone. But after a missed end, the purge needs the records.
			if d.reason == reasonEvicted && len(liveAll(p.entry)) == 0 {
				c.freeDisk(ctx, p.alloc)
			}
			return 0, c.removePod(ctx, p, last)
		}
		err := c.patchStatus(ctx, p, last)
		if err == nil && d.reason == reasonEvicted {
			c.freeDisk(ctx, p.alloc)
		}
		return 0, err
	case p.unconfirmed():
		c.sent.Update(p.pod.UID, p.alloc.ID, forgetStop)
		return c.evictWhenDue(ctx, p)
	case orderly:
		return c.endContainers(ctx, p, podview.GracePeriod(p.pod))
	case urgent:
		return c.killAt(ctx, p.driver, p.alloc, c.endBy(p.pod.UID, evictionGrace).at)
	}
	return c.killAt(ctx, p.driver, p.alloc, c.endBy(p.pod.UID, podview.GracePeriod(p.pod)).killAt())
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
