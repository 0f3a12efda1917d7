package pass

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Nomad does not say who has stopped a job. So each stop by the controller has a cause that a new leader can read:
//   - A withdrawal is in the pod's status before the job stops.
//   - So is a disruption, unless the API server is unreachable. The pod fails in either case.
//   - A lost allocation, a failed start, a deadline and the end of the containers are in the pod and in Nomad.
//
// A stop without such a cause is somebody else's.

// ConditionWithdrawn says why the pod's job is replaced. Its message begins with the job's create index.
const ConditionWithdrawn corev1.PodConditionType = translate.Domain + "/Withdrawn"

func (p *Pass) withdrawalPrefix() string {
	return fmt.Sprintf("Nomad job with create index %d: ", p.Entry.Job.CreateIndex)
}

// withdraws reports whether a condition is the withdrawal of the pod's current job.
func (p *Pass) withdraws(c corev1.PodCondition) bool {
	return c.Type == ConditionWithdrawn && strings.HasPrefix(c.Message, p.withdrawalPrefix())
}

// WithdrawnStatus returns the pod's current status with the withdrawal of its job.
func (p *Pass) WithdrawnStatus(why Cause) corev1.PodStatus {
	s := p.WithoutOldWithdrawal(p.Pod.Status)
	s.Conditions = append(slices.Clone(s.Conditions), corev1.PodCondition{
		Type: ConditionWithdrawn, Status: corev1.ConditionTrue, Reason: why.Reason,
		Message: p.withdrawalPrefix() + why.Message, LastTransitionTime: metav1.NewTime(p.Now.Truncate(time.Second)),
	})
	return s
}

// WithoutOldWithdrawal removes the withdrawal of a job that is gone from a status.
func (p *Pass) WithoutOldWithdrawal(s corev1.PodStatus) corev1.PodStatus {
	old := func(c corev1.PodCondition) bool { return c.Type == ConditionWithdrawn && !p.withdraws(c) }
	if slices.ContainsFunc(s.Conditions, old) {
		s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), old)
	}
	return s
}

// Withdrawal is the decision to replace the job with a CreateIndex.
type Withdrawal struct {
	Job uint64
	Why Cause
	// Recorded is true if the pod's status has it. Only then may the job stop.
	Recorded bool
}

// Withdrawal returns that of the pod's job, or zero. The mark can be newer than the cached status.
func (p *Pass) Withdrawal() Withdrawal {
	job, mark := p.Entry.Job, p.Marks.Withdrawal
	if i := slices.IndexFunc(p.Pod.Status.Conditions, p.withdraws); i >= 0 {
		c := p.Pod.Status.Conditions[i]
		return Withdrawal{job.CreateIndex, Because(c.Reason, strings.TrimPrefix(c.Message, p.withdrawalPrefix())), true}
	}
	if job.CreateIndex <= mark.Job && (mark.Recorded || !p.stopped()) {
		return mark
	}
	return Withdrawal{}
}

// replaced returns why the pod needs another job, or zero. If Nomad has placed a withdrawn job meanwhile, nothing may
// have started in it.
func (p *Pass) replaced() Cause {
	if _, heldBack := p.LacksMachineType(); heldBack.Reason != "" {
		return heldBack
	}
	why := p.Withdrawal().Why
	// A mock runs nothing. Neither does a VM that was held back, but Nomad reports the exit of its waiting qemu.
	idle := p.Driver == translate.DriverMock || why.Reason == ReasonMachineType || why.Reason == ReasonNetwork
	if idle || !p.MayHaveRun() || !p.Containers.Any((*podview.Container).MayHaveStarted) {
		return why
	}
	return Cause{}
}

// stopped reports whether the job or its allocation has been stopped. Nomad stops only the latter if a client brings
// back the allocation of the pod's purged job, and so has one too many.
func (p *Pass) stopped() bool {
	return p.Entry.Job.Stopped || p.Alloc != nil && p.Alloc.DesiredStatus == api.AllocDesiredStatusStop
}

// stoppedEarly reports whether the job of a pod that is not deleted has been stopped, although the pod should go on.
func (p *Pass) stoppedEarly() bool {
	if !p.stopped() || p.Unconfirmed() || p.FailedToStart() || p.replaced().Reason != "" {
		return false
	}
	if deadline := DeadlineOf(p.Pod, &p.Pod.Status); !deadline.IsZero() && !p.Now.Before(deadline) {
		return false
	}
	if _, _, exitPending := p.StatusView(); exitPending > 0 || !p.Seen.Reported && !p.Alloc.ClientTerminalStatus() {
		return false // the agent has yet to report an exit that may have finished the pod
	}
	signalled := func(k *podview.Container) bool {
		last := k.Run.Last()
		return !k.Ephemeral && !(k.Init && translate.Sidecar(k.Spec)) && last != nil && last.Interrupted
	}
	status := translate.Status(p.Pod, p.Alloc, p.Facts())
	status.Phase = p.Pod.Status.Phase // only the containers count
	return !translate.Finished(p.Pod, &status) || p.Containers.Any(signalled)
}

// whoStopped returns the message for a job that has [Pass.stoppedEarly].
func (p *Pass) whoStopped() string {
	if !p.Entry.Job.Stopped {
		return fmt.Sprintf("Nomad has stopped allocation %s (%s)", p.Alloc.ID, p.Alloc.DesiredDescription)
	}
	if p.Withdrawal().Recorded {
		return "The pod's Nomad job " + p.Entry.Job.ID + " has started while nomad-kubelet was replacing it"
	}
	return "Somebody has stopped the pod's Nomad job " + p.Entry.Job.ID
}

// A saved memory needs the machine type of the qemu that has booted its guest, and a newer qemu has another default. Only
// the agent can read the memory, and on shared storage only when the pod has a job. So the agent holds such a VM back,
// and the pod gets a second job that names the type. A new leader learns the type again in the same way. All this also
// holds for a memory from the network user, when VMs get tap, and for a clone or an import of an earlier machine's disk.

// The reasons of events for such a VM.
const ReasonMachineType, ReasonNetwork = "MachineTypeKept", "NetworkKept"

// MachineType is what the agent has asked for.
type MachineType struct {
	Name        string
	UserNetwork bool
	Earlier     bool
}

// Apply changes the inputs of the pod's next job.
func (m MachineType) Apply(pod *corev1.Pod, in *translate.Inputs) {
	in.MachineType, in.EarlierMachine = m.Name, m.Earlier
	class := ptr.Deref(pod.Spec.RuntimeClassName, "")
	if runtime, ok := in.Node.Runtimes[class]; ok && m.UserNetwork {
		in.Node.Runtimes, runtime.Config = maps.Clone(in.Node.Runtimes), maps.Clone(runtime.Config)
		delete(runtime.Config, translate.ConfigNetwork)
		in.Node.Runtimes[class] = runtime
	}
}

// LacksMachineType returns what the pod's next job needs, and why. why is zero unless the agent holds the VM back.
func (p *Pass) LacksMachineType() (m MachineType, why Cause) {
	m = p.Marks.MachineType
	for _, k := range p.Containers {
		switch {
		case k.HasStarted():
		case k.Run.EarlierMachine:
			return MachineType{m.Name, m.UserNetwork, true}, Because(ReasonMachineType, "The VM's root disk is from an earlier "+
				"version of the machine, so the pod gets a job with version 2. To choose one, set annotation "+
				translate.AnnotationVMDefinition)
		case k.Run.UserNetwork:
			return MachineType{m.Name, true, m.Earlier}, Because(ReasonNetwork,
				"The VM was suspended with the network user, so the pod gets a job with that network instead of tap")
		case k.Run.MachineType != "":
			return MachineType{k.Run.MachineType, m.UserNetwork, m.Earlier}, Because(ReasonMachineType,
				"The VM's saved memory is from another version of qemu, so the pod gets a job with machine type "+k.Run.MachineType)
		}
	}
	return m, Cause{}
}
