package translate

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const vmOverheadMB, vmLeastMB, vmMostMB = vmlimits.OverheadMB, vmlimits.LeastMemoryMB, vmlimits.MostMemoryMB

const vmBalloon = "virtio-balloon-pci,id=balloon"

// ConfigMachineType is the key for qemu's machine type in the configuration of a runtime. It becomes an argument of
// qemu, because the driver of Nomad 1.6.3 has no such setting.
const ConfigMachineType = "machine_type"

// vmGuestMemory returns the guest's memory in MiB.
func (b *builder) vmGuestMemory(c *container) int {
	guest := b.memory(c.Container).reserve
	field := c.path + ".resources.requests.memory"
	switch q, asked := c.Resources.Requests[corev1.ResourceMemory]; {
	case guest < vmLeastMB && asked:
		b.reject(field, "%s is too little for a VM to boot: request at least %dMi", q.String(), vmLeastMB)
	case guest < vmLeastMB:
		b.reject(field, "%dMi, the virtual node's defaultMemoryMB, is too little for a VM to boot: request at least %dMi",
			guest, vmLeastMB)
	case guest < vmlimits.LeastUEFIMemoryMB && b.pod.Annotations[AnnotationVMFirmware] == vmboot.UEFI:
		b.reject(field, "%dMi is too little for UEFI: request at least %dMi", guest, vmlimits.LeastUEFIMemoryMB)
	case guest > vmMostMB:
		b.reject(field, "%dMi is more than Nomad's qemu driver supports: request at most %dMi", guest, vmMostMB)
	case !asked && c.Resources.Limits.Memory().IsZero():
		b.note(field, "the guest gets only %dMi, in which few systems boot: request more, such as 1Gi", guest)
	}
	return guest
}

// vmMemory sets the memory reservation and the memory limit of a VM's task. The agent sets that limit in any case.
func (b *builder) vmMemory(c *container, guest int) {
	r, kvm := c.task.Resources, b.runtime.Config["accelerator"] == AcceleratorKVM
	m := vmlimits.Machine{MemoryMB: int64(guest), CPUs: vmCPUCount(c), KVM: kvm}
	r.MemoryMB = new(guest + vmOverheadMB)
	if b.in.Node.MemoryOversubscription {
		r.MemoryMaxMB = new(max(clampInt(m.MemoryLimitMB()), *r.MemoryMB)) // Nomad rejects a lower limit
	} else if !kvm {
		b.noteCommon("spec.runtimeClassName", "without KVM, qemu may need more memory than is reserved: "+
			"turn on Nomad's memory oversubscription")
	}
}

// vmLimits returns the limits that the VM would have as a container.
func (b *builder) vmLimits(c *container) vmlimits.Limits {
	l := vmlimits.Limits{Resources: *b.runtimeResources(c), Processes: max(b.in.Node.ProcessLimit, 0)}
	l.CPUShares = min(*c.task.Resources.CPU, maxShares)
	return l
}

// vm sets the configuration of Nomad's qemu driver (drivers/qemu/driver.go).
func (b *builder) vm(c *container) {
	if c.init || len(b.pod.Spec.Containers) != 1 {
		b.reject(c.path, "a VM must have one container and no init containers: for several, use the class "+vmpod.Class)
	}
	b.checkVM(c)
	b.checkVMRoot()
	b.checkVMDefinition()
	third := thirdMachine{b, c}
	third.check()
	b.machine = &VM{
		Task: c.task.Name, Command: len(c.Command)+len(c.Args) > 0,
		Log: runtimespec.LogName(b.pod.Namespace, b.pod.Name, string(b.pod.UID), c.Name), Lifecycle: c.runtimeSpec.Lifecycle,
		Limits: b.vmLimits(c), Definition: b.vmDefinition(), Fence: b.fence(),
	}
	if b.vmTap() {
		b.machine.Guest = &Guest{}
		b.machine.Guest.MAC = b.vmMAC().String()
		if d := b.group.Networks[0].DNS; d != nil {
			b.machine.Guest.Servers, b.machine.Guest.Searches = d.Servers, d.Searches
		}
	} else if d := b.group.Networks[0].DNS; d != nil {
		b.machine.NameServers = d.Servers
	}
	b.checkVMAddress(c)
	lan := lanCard{b, c}
	lan.describe()
	args := []string{
		// Override the driver's -m option, which would give the guest all the task's memory. qemu uses the last -m.
		"-m", strconv.Itoa(b.vmGuestMemory(c)),
		"-smp", b.vmCPUs(c),
		// If the guest crashes, qemu ends with an exit code other than 0.
		"-device", "pvpanic", "-action", vmPanicAction,
		// This device lets the agent end qemu with a chosen exit code, such as 137.
		"-device", "isa-debug-exit",
		// The guest reports its memory usage through this device.
		"-device", vmBalloon,
	}
	if machine, set := b.runtime.Config[ConfigMachineType]; set {
		args = append(args, "-machine", fmt.Sprint("type=", machine)) // overrides the driver's type
	}
	b.variables(c)
	b.vmMounts(c)
	args = append(args, b.vmSockets()...)
	if b.machine.Command {
		args = append(args, vmExitOptions()...)
	}
	args = append(args, b.vmDisks(c)...)
	args = append(args, b.vmFirmware()...)
	args = append(args, b.vmTPM()...)
	args = append(args, b.vmScreen(c)...)
	args = append(args, b.vmHugePages()...)
	args = append(args, b.vmPCIDevices()...)
	args = append(args, b.vmKernel(c)...)
	args = append(args, lan.beside(b.vmNetwork(c))...)
	b.vmAccelerator(c)
	// To stop a VM, Nomad requests a shutdown and immediately sends the task's kill_signal. The default signal would
	// end qemu before the guest has shut down, so use the harmless SIGCONT. Nomad still kills qemu after the grace
	// period.
	c.config["graceful_shutdown"] = true
	c.task.KillSignal = "SIGCONT"
	c.config["guest_agent"] = true
	additions := b.vmAdditions()
	b.checkVMSlots(args, additions)
	c.config["args"] = slices.Concat(third.apply(monitorsByVersion(escapeAll(args))), b.vmCPUModel(), additions,
		b.vmConfinement(), b.vmSavedMachineType())
}

// vmAccelerator chooses between KVM and emulation (TCG). Unless virtualNodes[].runtimes sets an accelerator, the VM has
// that of its client ([AcceleratorMeta]), and waits for a client whose accelerator is known.
func (b *builder) vmAccelerator(c *container) {
	if own, given := b.runtime.Config["accelerator"]; given {
		c.config["accelerator"] = own
		return
	}
	c.config["accelerator"] = "${meta." + AcceleratorMeta + "}"
	b.job.Constraints = append(b.job.Constraints, &api.Constraint{
		LTarget: "${meta." + AcceleratorMeta + "}", Operand: "regexp",
		RTarget: "^(" + AcceleratorKVM + "|" + AcceleratorTCG + ")$",
	})
}

// vmCPUCount returns the number of the guest's CPUs: the CPU request, rounded up.
func vmCPUCount(c *container) int64 {
	return max(1, min(int64(math.Ceil(float64(milliCPU(c.Container))/1000)), 255))
}

// vmCPUs returns the value of qemu's option -smp. The CPUs are cores of one socket, unless [AnnotationVMCPUTopology]
// sets another topology.
func (b *builder) vmCPUs(c *container) string {
	cpus := vmCPUCount(c)
	asked, given := b.pod.Annotations[AnnotationVMCPUTopology]
	if !given {
		return fmt.Sprintf("%[1]d,sockets=1,cores=%[1]d,threads=1", cpus)
	}
	field := "metadata.annotations[" + AnnotationVMCPUTopology + "]"
	product := int64(1)
	parts := strings.Split(asked, ",")
	for i, p := range parts {
		n, err := strconv.ParseUint(strings.TrimSpace(p), 10, 8)
		if err != nil || n == 0 || len(parts) != 3 {
			b.reject(field, "%q must have the form sockets,cores,threads, such as 1,2,1", asked)
			return ""
		}
		product *= int64(n)
		parts[i] = strconv.FormatUint(n, 10)
	}
	if product != cpus {
		b.reject(field, "topology %q has %d CPUs, but the container requests %d: make them equal", asked, product, cpus)
	}
	return fmt.Sprintf("%d,sockets=%s,cores=%s,threads=%s", cpus, parts[0], parts[1], parts[2])
}

// vmSockets returns qemu's options for its Unix sockets. The paths are relative to the task's directory, because a
// socket's path has at most 107 characters.
func (b *builder) vmSockets() []string {
	return []string{
		// The VM does not boot until the agent connects to this socket.
		"-chardev", "socket,id=start,path=" + vmspec.Start + ",server=on,wait=on",
		// The serial console accepts one connection at a time. Its output is the task's log.
		"-chardev", "socket,id=console,path=" + vmspec.Console + ",server=on,wait=off,logfile=/dev/stdout,logappend=on",
		"-serial", "chardev:console",
		// The agent controls the VM through this socket.
		"-chardev", "socket,id=monitor,path=" + vmspec.Monitor + ",server=on,wait=off",
		"-mon", "chardev=monitor,mode=readline",
	}
}

// checkVM rejects fields that VMs do not support.
func (b *builder) checkVM(c *container) {
	for _, f := range []struct {
		set  bool
		name string
	}{
		{len(c.VolumeDevices) > 0, "volumeDevices"},
		{len(c.RestartPolicyRules) > 0, "restartPolicyRules"},
		// Reject postStart, because the hook would run before the guest has booted.
		{c.Lifecycle != nil && nonZero(c.Lifecycle.PostStart), "lifecycle.postStart"},
	} {
		if f.set {
			b.reject(c.path+"."+f.name, "is not supported for VMs")
		}
	}
	b.checkVMSecurity(c)
	if len(b.pod.Spec.HostAliases) > 0 {
		b.reject("spec.hostAliases", "is not supported for VMs")
	}
	if c.WorkingDir != "" && len(c.Command)+len(c.Args) == 0 {
		b.reject(c.path+".workingDir", "requires command or args")
	}
	if c.Lifecycle != nil && nonZero(c.Lifecycle.StopSignal) && len(c.Command)+len(c.Args) == 0 {
		b.reject(c.path+".lifecycle.stopSignal", "requires command or args")
	}
	if when, given := b.pod.Annotations[AnnotationVMReady]; given {
		field := "metadata.annotations[" + AnnotationVMReady + "]"
		if vmReadyCommands[when] == nil {
			b.reject(field, "%q is invalid: use agent or cloud-init", when)
		}
		if c.StartupProbe != nil {
			b.reject(field, "cannot be combined with a startup probe: remove one of them")
		}
	}
	for _, name := range sortedKeys(b.pod.Annotations) {
		if known := names.All()[name]; !strings.HasPrefix(name, annotationVM) || known != nil && known.VM {
			continue
		}
		fix := "the pages in docs/vms list the annotations for VMs. " +
			"Live migration and hot-plugged devices are not supported. " +
			"For the machine type, set config.machine_type in virtualNodes[].runtimes"
		if meant := names.Nearest(name, names.Place{Kind: names.Pod, Field: names.Annotations}.String()); meant != nil {
			fix = "did you mean " + meant.Key + "?"
		}
		b.reject("metadata.annotations["+name+"]", "is unknown: %s", fix)
	}
}
