package translate

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// This file has what a pod with its own kernel tells that kernel. See docs/design/pod-kernels.md.

// inVM reports whether the pod's containers run in one VM.
func (b *builder) inVM() bool { return b.runtime.Driver == DriverDocker && b.runtime.VMPod }

// ownKernel reports whether the pod's containers run in gVisor or in a VM.
func (b *builder) ownKernel() bool { return b.sandboxed() || b.inVM() }

// kernelRights reports whether the pod's class allows all rights in the pod's own kernel.
func (b *builder) kernelRights() bool { return b.ownKernel() && isTrue(b.runtime.KernelRights) }

// hasKernel reports whether a job has a kernel for the whole pod. The sandbox of an earlier release does not.
func hasKernel(job *api.Job) bool {
	return job != nil && slices.ContainsFunc(job.TaskGroups, func(g *api.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t *api.Task) bool {
			return strings.Contains(t.Env[runtimespec.Variable], `"kernel":{"pod":`)
		})
	})
}

// setKernel completes the instructions of a container.
func (b *builder) setKernel(c *container) {
	spec := &podkernel.Spec{Pod: b.kernelPlan().pod, Rights: c.rights, Shares: b.shares(c)}
	if ec := ephemeral(b.pod, c.Name); ec != nil && ec.TargetContainerName != "" && !spec.Pod.SharePID {
		spec.Target = TaskName(ec.TargetContainerName)
	}
	if c.runtimeSpec.Kernel = spec; !b.inVM() {
		return
	}
	const accelerator = "${meta." + AcceleratorMeta + "}"
	c.task.Env[podkernel.AcceleratorVariable] = accelerator
	if !b.runtime.AllowEmulation {
		b.constrain(api.Constraint{LTarget: accelerator, Operand: "=", RTarget: AcceleratorKVM})
	}
}

// kernelPlan is what all containers of the pod have in common.
type kernelPlan struct {
	pod podkernel.Pod
	// parts has the mounts of each volume.
	parts map[string]*volumeParts
}

func (b *builder) kernelPlan() *kernelPlan {
	if b.kernel != nil {
		return b.kernel
	}
	all := b.containers()
	b.kernel = &kernelPlan{pod: b.kernelSize(all)}
	p := &b.kernel.pod
	p.SharePID, p.Fence = isTrue(b.pod.Spec.ShareProcessNamespace), b.fence()
	b.planVolumes(all)
	if b.inVM() {
		p.User = b.vmUser()
		for _, ctl := range firstSet(b.pod.Spec.SecurityContext).Sysctls {
			if p.Sysctls == nil {
				p.Sysctls = map[string]string{}
			}
			p.Sysctls[sysctl.NormalizeName(ctl.Name)] = ctl.Value
		}
	}
	return b.kernel
}

// peak returns the largest sum of an amount over the containers that run at the same time.
func peak(all []*container, amount func(*container) int64) (most int64) {
	var staying int64
	for _, c := range all {
		if c.init && !c.sidecar {
			most = max(most, staying+amount(c))
		} else {
			staying += amount(c)
		}
	}
	return max(most, staying)
}

// kernelSize returns the limits of the whole pod, as a kubelet computes them for the pod's cgroup.
func (b *builder) kernelSize(all []*container) (p podkernel.Pod) {
	level := b.podLevel()
	cpuLimit := func(c *container) int64 { return min(c.Resources.Limits.Cpu().MilliValue(), math.MaxInt32) }
	if p.CPULimit = level.cgroup.CPULimit; !slices.ContainsFunc(all, func(c *container) bool { return cpuLimit(c) <= 0 }) {
		p.CPULimit = cmp.Or(p.CPULimit, min(peak(all, cpuLimit), math.MaxInt32))
	}
	request := max(peak(all, func(c *container) int64 { return min(milliCPU(c.Container), math.MaxInt32) }),
		milliCPU(&corev1.Container{Resources: corev1.ResourceRequirements{Requests: firstSet(b.pod.Spec.Resources).Requests}}))
	p.CPUShares = min(b.toMHz(request), maxShares)

	size := func(m memoryPlan, field string) int64 {
		if b.inVM() && m.limit >= unlimitedMemory {
			b.note(field, "there is no limit, but a VM has a fixed size: it gets %d MiB for this", m.reserve)
			return int64(m.reserve)
		}
		return int64(m.limit)
	}
	if level.memory.limit > 0 {
		p.MemoryMB = size(level.memory, "spec.resources.limits.memory")
	} else {
		p.MemoryMB = peak(all, func(c *container) int64 { return size(b.memory(c.Container), c.path+".resources.limits.memory") })
	}
	if b.inVM() {
		p.CPUs = max(1, (cmp.Or(p.CPULimit, request)+999)/1000)
		return p
	}
	// The overhead has gVisor's processes for one container. The class cannot tell how many there are.
	const furtherMB = 12
	together := peak(all, func(*container) int64 { return 1 })
	p.MemoryMB += int64(clampInt(toMB(*b.pod.Spec.Overhead.Memory()))) + furtherMB*max(together-1, 0)
	p.Processes = max(b.in.Node.ProcessLimit, 0) * together
	return p
}

// kernelSecurity is the part of [builder.security] that must never reach Docker, which would apply it to the client.
func (b *builder) kernelSecurity(c *container) {
	own, pod := firstSet(c.SecurityContext), firstSet(b.pod.Spec.SecurityContext)
	host, field := &b.in.Node.HostAccess, c.path+".securityContext."
	allowed := func(byHostAccess bool, field, what string) bool {
		if !byHostAccess && !b.kernelRights() {
			b.reject(field, "%s is not allowed: set virtualNodes[].runtimes[%q].kernelRights. It grants nothing on the client",
				what, firstSet(b.pod.Spec.RuntimeClassName))
			return false
		}
		return true
	}
	c.rights.Privileged = isTrue(own.Privileged) && allowed(host.Privileged, field+"privileged", "a privileged container")
	seccomp, apparmor := firstNonZero(own.SeccompProfile, pod.SeccompProfile), firstNonZero(own.AppArmorProfile, pod.AppArmorProfile)
	if seccomp.Type == corev1.SeccompProfileTypeUnconfined {
		allowed(host.Unconfined, field+"seccompProfile", "Unconfined")
	}
	if apparmor.Type == corev1.AppArmorProfileTypeUnconfined {
		allowed(host.Unconfined, field+"appArmorProfile", "Unconfined")
	}
	caps := firstSet(own.Capabilities)
	var forDocker []corev1.Capability
	for _, added := range caps.Add {
		switch name := capability(added); {
		case slices.Contains(defaultCapabilities, name):
			if forDocker = append(forDocker, added); name == podkernel.NetRaw && b.sandboxed() {
				b.rawSockets(c, caps.Drop)
			}
		case name != "ALL" && !slices.Contains(podkernel.Capabilities, name):
			b.reject(field+"capabilities.add", "Linux has no capability %s: remove it", name)
		case name == ptrace && b.debugs(c) && !b.kernelRights() && !b.hostAllows(name):
			b.note(field+"capabilities.add", "the container runs without SYS_PTRACE: to allow it, set kernelRights for its class")
		case allowed(b.hostAllows(name), field+"capabilities.add", "capability "+name):
			c.rights.Capabilities = append(c.rights.Capabilities, notDropped(name, caps.Drop)...)
		}
	}
	b.capabilities(c, &corev1.Capabilities{Add: forDocker, Drop: caps.Drop})
	// Docker's filter fits only the capabilities that Docker knows of.
	c.rights.Seccomp = b.inVM() && seccomp.Type == corev1.SeccompProfileTypeRuntimeDefault &&
		!c.rights.Privileged && len(c.rights.Capabilities) == 0
	b.explainRights(c)
}

// notDropped returns the capabilities that an added name means. As with containerd, a drop of the same name wins.
func notDropped(added string, drop []corev1.Capability) []string {
	dropped := func(name string) bool {
		return slices.ContainsFunc(drop, func(d corev1.Capability) bool { return capability(d) == name })
	}
	switch {
	case dropped(added):
		return nil
	case added == "ALL":
		return slices.DeleteFunc(slices.Clone(podkernel.Capabilities), dropped)
	}
	return []string{added}
}
