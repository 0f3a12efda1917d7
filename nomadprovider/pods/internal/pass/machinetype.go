package pass

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A saved memory needs the machine type of the qemu that has booted its guest, and a newer qemu has another default. Only
// the agent can read the memory, and on shared storage only when the pod has a job. So the agent holds such a VM back,
// and the pod gets a second job that names the type. A new leader learns the type again in the same way. All this also
// holds for a memory from the network user, when VMs get tap.

// The reasons of events for such a VM.
const ReasonMachineType, ReasonNetwork = "MachineTypeKept", "NetworkKept"

// MachineType is what the agent has asked for.
type MachineType struct {
	Name        string
	UserNetwork bool
}

// Apply changes the inputs of the pod's next job.
func (m MachineType) Apply(pod *corev1.Pod, in *translate.Inputs) {
	in.MachineType = m.Name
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
		case k.Run.UserNetwork:
			return MachineType{m.Name, true}, Because(ReasonNetwork,
				"The VM was suspended with the network user, so the pod gets a job with that network instead of tap")
		case k.Run.MachineType != "":
			return MachineType{k.Run.MachineType, m.UserNetwork}, Because(ReasonMachineType, "The VM's saved memory is "+
				"from another version of qemu, so the pod gets a job with machine type "+k.Run.MachineType)
		}
	}
	return m, Cause{}
}
