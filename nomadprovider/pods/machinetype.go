package pods

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A saved memory needs the machine type of the qemu that has booted its guest, and a newer qemu has another default. Only
// the agent can read the memory, and on shared storage only when the pod has a job. So the agent holds such a VM back,
// and the pod gets a second job that names the type. A new leader learns the type again in the same way. All this also
// holds for a memory from the network user, when VMs get tap.

const reasonMachineType, reasonNetwork = "MachineTypeKept", "NetworkKept"

// machineType is what the agent has asked for.
type machineType struct {
	name        string
	userNetwork bool
	job         uint64 // the CreateIndex of the job that lacks it
}

// apply changes the inputs of the pod's next job.
func (m machineType) apply(pod *corev1.Pod, in *translate.Inputs) {
	in.MachineType = m.name
	class := ptr.Deref(pod.Spec.RuntimeClassName, "")
	if runtime, ok := in.Node.Runtimes[class]; ok && m.userNetwork {
		in.Node.Runtimes, runtime.Config = maps.Clone(in.Node.Runtimes), maps.Clone(runtime.Config)
		delete(runtime.Config, translate.ConfigNetwork)
		in.Node.Runtimes[class] = runtime
	}
}

// offerNewJob tells the agent that it may hold a VM back. An earlier release would let the VM wait forever.
func offerNewJob(vm *translate.VM) {
	if vm != nil && vm.Machine.Root != nil && vm.Machine.Root.Suspend != nil {
		vm.Machine.Root.Suspend.ReplacesJob = true
	}
}

// lacksMachineType reports whether the pod's job must be replaced. That still holds after the agent's record is gone.
func (c *Controller) lacksMachineType(p *pass.Pass) bool {
	asked := c.machineTypes.get(p.Pod.UID)
	if asked != (machineType{}) && asked.job == p.Entry.Job.CreateIndex {
		return true
	}
	for _, k := range p.Containers {
		if k.Run.UserNetwork && !k.HasStarted() {
			c.machineTypes.swap(p.Pod.UID, machineType{asked.name, true, p.Entry.Job.CreateIndex})
			c.Recorder.Event(p.Pod, corev1.EventTypeNormal, reasonNetwork,
				"The VM was suspended with the network user, so the pod gets a job with that network instead of tap")
			return true
		}
		if name := k.Run.MachineType; name != "" && !k.HasStarted() {
			c.machineTypes.swap(p.Pod.UID, machineType{name, asked.userNetwork, p.Entry.Job.CreateIndex})
			c.Recorder.Eventf(p.Pod, corev1.EventTypeNormal, reasonMachineType,
				"The VM's saved memory is from another version of qemu, so the pod gets a job with machine type %s", name)
			return true
		}
	}
	return false
}
