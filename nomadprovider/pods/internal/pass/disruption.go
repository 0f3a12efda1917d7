package pass

import (
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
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
	ReasonInterrupted = "ContainerInterrupted"
	ReasonOutOfPods   = "OutOfpods" // as on a kubelet
	ReasonEvicted     = "Evicted"   // as on a kubelet
)

var DisruptionReasons = []string{
	ReasonClientLost, ReasonDrained, ReasonAllocLost, ReasonNetworkLost, ReasonOutOfPods, ReasonEvicted, ReasonReplaced,
	ReasonInterrupted, ReasonMountLost, ReasonLost,
}

// MessagePressure is the kubelet's message for a new pod on a node with disk pressure.
const MessagePressure = "Pod was rejected: The node had condition: [DiskPressure]."

// Disruption is why a pod must end. The zero value means that it need not.
type Disruption struct {
	Reason, Message string
	// OwnFault is true if the pod has exceeded one of its own limits.
	OwnFault bool
}

func Because(reason, message string) Disruption { return Disruption{Reason: reason, Message: message} }

// StoredDisruption reads a status of an earlier leader. Only its message tells a limit from a shortage.
func StoredDisruption(s *corev1.PodStatus) Disruption {
	shortage := strings.HasPrefix(s.Message, diskwatch.MessageLowOn) || s.Message == MessagePressure
	return Disruption{s.Reason, s.Message, s.Reason == ReasonEvicted && !shortage}
}

// Deletes reports whether the pod is also deleted, as Kubernetes deletes the pods of a lost or drained Node.
func (d Disruption) Deletes() bool { return d.Reason == ReasonClientLost || d.Reason == ReasonDrained }

// CannotRepeat is for [podview.RepeatForbidden].
func CannotRepeat(containers podview.View, client string) Disruption {
	const forbidden = ", and restartPolicy Never forbids to run the init containers again"
	inKernel := func(k *podview.Container) bool { return k.Run.Kernel != "" }
	switch {
	case containers.Any(func(k *podview.Container) bool {
		return inKernel(k) && (k.State == podview.Running || k.Record.Pending)
	}):
		return Disruption{} // only its exit, which is on the way, shows who is at fault
	case containers.Any(func(k *podview.Container) bool { exit, _ := k.LastExit(); return inKernel(k) && exit.OOMKilled }):
		return Disruption{ReasonEvicted, "The pod has exceeded its memory limit" + forbidden, true}
	case containers.Any(inKernel):
		return Because(ReasonNetworkLost, "The pod's own kernel has ended"+forbidden)
	}
	return Because(ReasonNetworkLost, "Docker or the machine of client "+client+" has restarted"+forbidden)
}

// Replacement returns the allocation that Nomad has created to replace p.Alloc, or nil. Even with rescheduling off,
// Nomad replaces an allocation if somebody stops it or drains its client. The pod cannot use the new allocation,
// Because a pod's IP address must not change.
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

// Migrated reports whether Nomad has stopped the allocation for a drain, for `nomad alloc stop`, or to preempt it. This
// also holds if no client has room for a replacement.
func (p *Pass) Migrated() bool {
	return p.Alloc.DesiredStatus == api.AllocDesiredStatusEvict ||
		p.Alloc.DesiredStatus == api.AllocDesiredStatusStop && assume.Migrated.In(p.Alloc.DesiredDescription)
}

// LostMount says which mount of a pod has died, or returns "".
func (p *Pass) LostMount() string {
	for _, k := range p.Containers {
		if k.Run.LostMount != "" && !p.Alloc.ClientTerminalStatus() && !p.Entry.Job.Stopped {
			return k.Run.LostMount
		}
	}
	return ""
}
