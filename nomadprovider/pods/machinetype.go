package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A saved memory needs the machine type of the qemu that has booted its guest, and a newer qemu has another default. Only
// the agent can read the memory, and on shared storage only when the pod has a job. So the agent holds such a VM back,
// and the pod gets a second job that names the type. A new leader learns the type again in the same way.

const reasonMachineType = "MachineTypeKept"

// machineType is what the agent has asked for.
type machineType struct {
	name string
	job  uint64 // the CreateIndex of the job that lacks it
}

// offerNewJob tells the agent that it may hold a VM back. An earlier release would let the VM wait forever.
func offerNewJob(vm *translate.VM) {
	if vm != nil && vm.Machine.Root != nil && vm.Machine.Root.Suspend != nil {
		vm.Machine.Root.Suspend.ReplacesJob = true
	}
}

// lacksMachineType reports whether the pod's job must be replaced. That still holds after the agent's record is gone.
func (c *Controller) lacksMachineType(p *pass) bool {
	if asked := c.machineTypes.get(p.pod.UID); asked.name != "" && asked.job == p.entry.Job.CreateIndex {
		return true
	}
	for _, k := range p.containers {
		if name := k.Run.MachineType; name != "" && !k.HasStarted() {
			c.machineTypes.swap(p.pod.UID, machineType{name, p.entry.Job.CreateIndex})
			c.Recorder.Eventf(p.pod, corev1.EventTypeNormal, reasonMachineType,
				"The VM's saved memory is from another version of qemu, so the pod gets a job with machine type %s", name)
			return true
		}
	}
	return false
}
