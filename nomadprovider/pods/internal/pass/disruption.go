package pass

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A disruption ends a pod that would otherwise go on. The controller first writes the reason into the pod's status, so
// that a new leader knows it, too. The pod becomes Failed only when its containers have ended, and whatever their exit
// codes are. So a StatefulSet never has two copies of a pod, and a Job never counts an interrupted pod as a success.

// The reasons of disruptions.
const (
	ReasonClientLost  = "NomadClientLost"
	ReasonDrained     = "NomadClientDrained"
	ReasonAllocLost   = "NomadAllocationLost"
	ReasonLost        = "NomadJobLost"
	ReasonReplaced    = "NomadAllocationReplaced"
	ReasonNetworkLost = "NetworkLost"
	ReasonMountLost   = "VolumeMountLost"
	ReasonPolicyLost  = "NetworkPolicyLost"
	ReasonInterrupted = "ContainerInterrupted"
	ReasonOutOfPods   = "OutOfpods" // as on a kubelet
	ReasonEvicted     = "Evicted"   // as on a kubelet
)

var disruptionReasons = []string{
	ReasonClientLost, ReasonDrained, ReasonAllocLost, ReasonNetworkLost, ReasonOutOfPods, ReasonEvicted, ReasonReplaced,
	ReasonInterrupted, ReasonMountLost, ReasonLost, ReasonPolicyLost,
}

// MessagePressure is the kubelet's message for a new pod on a node with disk pressure.
const MessagePressure = "Pod was rejected: The node had condition: [DiskPressure]."

// Cause is why a pod or its job must end. The zero value means that neither must.
type Cause struct {
	Reason, Message string
	// OwnFault is true if the pod has exceeded one of its own limits.
	OwnFault bool
}

func Because(reason, message string) Cause { return Cause{Reason: reason, Message: message} }

// storedDisruption reads a status of an earlier leader. Only its message tells a limit from a shortage.
func storedDisruption(s *corev1.PodStatus) Cause {
	shortage := strings.HasPrefix(s.Message, diskwatch.MessageLowOn) || s.Message == MessagePressure
	return Cause{s.Reason, s.Message, s.Reason == ReasonEvicted && !shortage}
}

// Deletes reports whether the pod is also deleted, as Kubernetes deletes the pods of a lost or drained Node.
func (d Cause) Deletes() bool { return d.Reason == ReasonClientLost || d.Reason == ReasonDrained }

// cannotRepeat is for [podview.RepeatForbidden].
func cannotRepeat(containers podview.View, client string) Cause {
	const forbidden = ", and restartPolicy Never forbids to run the init containers again"
	inKernel := func(k *podview.Container) bool { return k.Run.Kernel != "" }
	switch {
	case containers.Any(func(k *podview.Container) bool {
		return inKernel(k) && (k.State == podview.Running || k.Record.Pending)
	}):
		return Cause{} // only its exit, which is on the way, shows who is at fault
	case containers.Any(func(k *podview.Container) bool { exit, _ := k.LastExit(); return inKernel(k) && exit.OOMKilled }):
		return Cause{ReasonEvicted, "The pod has exceeded its memory limit" + forbidden, true}
	case containers.Any(inKernel):
		return Because(ReasonNetworkLost, "The pod's own kernel has ended"+forbidden)
	}
	return Because(ReasonNetworkLost, "Docker or the machine of client "+client+" has restarted"+forbidden)
}

// Replacement returns the allocation that Nomad has created to replace p.Alloc, or nil. Even with rescheduling off,
// Nomad replaces an allocation if somebody stops it or drains its client. The pod cannot use the new allocation,
// because a pod's IP address must not change.
//
// Nomad also replaces an allocation that has succeeded while its client was disconnected. That does not count.
func (p *Pass) Replacement() *api.Allocation {
	if p.Alloc.ClientStatus == api.AllocClientStatusComplete && p.Alloc.DesiredStatus == api.AllocDesiredStatusRun {
		return nil
	}
	for _, a := range p.Entry.Allocs {
		if a.ID != p.Alloc.ID && !a.ClientTerminalStatus() && a.DesiredStatus == api.AllocDesiredStatusRun {
			return a
		}
	}
	return nil
}

// migrated reports whether Nomad has stopped the allocation for a drain, for `nomad alloc stop`, or to preempt it. This
// also holds if no client has room for a replacement.
func (p *Pass) migrated() bool {
	return p.Alloc.DesiredStatus == api.AllocDesiredStatusEvict ||
		p.Alloc.DesiredStatus == api.AllocDesiredStatusStop && assume.Migrated.In(p.Alloc.DesiredDescription)
}

// lostMount says which mount of a pod has died, or returns "".
func (p *Pass) lostMount() string {
	for _, k := range p.Containers {
		if k.Run.LostMount != "" && !p.Alloc.ClientTerminalStatus() && !p.Entry.Job.Stopped {
			return k.Run.LostMount
		}
	}
	return ""
}

// Disruption returns the disruption of a pod that has an allocation, if any.
func (p *Pass) Disruption() Cause {
	d, shortage := p.Marks.Disruption, p.Marks.Shortage
	if s := &p.Pod.Status; d.Reason == "" && slices.Contains(disruptionReasons, s.Reason) {
		d = storedDisruption(s)
	}
	a, client := p.Alloc, &p.Client
	repeat, _ := p.Repeat()
	switch other := p.Replacement(); {
	case client.Gone && a.ClientStatus == api.AllocClientStatusLost && !d.Deletes():
		return Because(ReasonClientLost, fmt.Sprintf("Nomad client %s was declared gone", a.NodeName))
	case d.Reason != "":
		return d
	case p.Lost:
		return Because(ReasonAllocLost, fmt.Sprintf("Nomad has declared allocation %s lost. "+
			"Its containers may still run until client %s confirms their end", a.ID, a.NodeName))
	case (other != nil || p.migrated()) && !client.Eligible && client.ID != "":
		return Because(ReasonDrained, fmt.Sprintf("Nomad has stopped the pod to drain client %s", a.NodeName))
	case other != nil:
		return Because(ReasonReplaced,
			fmt.Sprintf("Nomad replaced allocation %s (%s) by %s", a.ID, a.DesiredDescription, other.ID))
	case p.migrated():
		return Because(ReasonReplaced, fmt.Sprintf("Nomad stopped allocation %s (%s)", a.ID, a.DesiredDescription))
	case shortage != "": // also for a Terminating pod, which could fill the disk during its grace period
		return Because(ReasonEvicted, shortage)
	case p.Pod.DeletionTimestamp != nil:
	case p.Containers.Any((*podview.Container).NetworkLost) && !p.FailedToStart(): // otherwise, it can get a new job
		return Because(ReasonNetworkLost, fmt.Sprintf(
			"The pod has lost its network, because Docker or the machine of client %s has restarted", a.NodeName))
	case repeat == podview.RepeatForbidden:
		view, _, _ := p.StatusView()
		return cannotRepeat(view, a.NodeName)
	case p.vanished():
		return Because(ReasonAllocLost, fmt.Sprintf("Client %s no longer has the containers of allocation %s, "+
			"for example because Kubernetes and Nomad were restored to a time before their end", a.NodeName, a.ID))
	case p.lostMount() != "":
		return Because(ReasonMountLost, p.lostMount())
	case p.Marks.LostPolicy != "":
		return Because(ReasonPolicyLost, p.Marks.LostPolicy)
	case p.Surplus:
		return Because(ReasonOutOfPods, fmt.Sprintf(
			"Pod was rejected: Nomad client %s already has %d pods (podsPerClient)", a.NodeName, p.Profile.PodsPerClient))
	case p.Pressured:
		return Because(ReasonEvicted, MessagePressure)
	case p.stoppedEarly():
		return Because(ReasonInterrupted, p.whoStopped())
	default:
		if ct := p.interrupted(); ct != nil {
			return Because(ReasonInterrupted, fmt.Sprintf("Container %s has exited with code 0 after a signal from "+
				"Nomad or Docker, for example because client %s has shut down", ct.Name, a.NodeName))
		}
		if message := exceededDiskLimit(p.Pod, TaskRuns(a, p.Seen.Runs)); message != "" {
			return Cause{Reason: ReasonEvicted, Message: message, OwnFault: true}
		}
	}
	return Cause{}
}

// interrupted returns a container whose interruption would count as a success, or nil.
func (p *Pass) interrupted() *corev1.Container {
	deadline := DeadlineOf(p.Pod, &p.Pod.Status)
	view, _, _ := p.StatusView()
	for _, k := range view {
		if k.Interrupted && !k.Ephemeral && k.Final(0) && (deadline.IsZero() || p.Now.Before(deadline)) {
			return k.Spec
		}
	}
	return nil
}

// A restore of both etcd and Nomad can bring back a pod that has ended since. Both then say that it runs. Its client
// has deleted the allocation, and does not start it again.

// RecordPatience is how long a pod that has started may be without records. A power cut can lose them, but the next
// attempt to start a container writes a new one.
const RecordPatience = 30 * time.Second

// UnrecordedSince returns since when the agent knows nothing of a pod that has started, and how much is left of
// RecordPatience. Otherwise, both are zero.
func (p *Pass) UnrecordedSince() (since time.Time, left time.Duration) {
	a := p.Alloc
	recorded := func(k *podview.Container) bool { return k.Run.Allocation != "" || !k.Run.Started.IsZero() }
	if a == nil || p.Driver == translate.DriverMock || a.ClientTerminalStatus() || p.Containers.Any(recorded) ||
		translate.AllocID(&p.Pod.Status) != a.ID || !p.Client.ExpectsAgent || !p.Client.Connected {
		return time.Time{}, 0
	}
	since = cmp.Or(p.Marks.Unrecorded, p.Now)
	return since, RecordPatience - p.Now.Sub(since)
}

func (p *Pass) vanished() bool {
	since, left := p.UnrecordedSince()
	return !since.IsZero() && left <= 0
}
