package translate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gpu"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// SandboxClass is the built-in RuntimeClass whose containers run in gVisor.
	SandboxClass = "nomad-sandbox"
	// AnnotationSandboxNetwork with the value "none" leaves a sandboxed pod only its loopback device.
	AnnotationSandboxNetwork = Domain + "/sandbox-network"
)

// sandboxed reports whether the pod's containers run in gVisor.
func (b *builder) sandboxed() bool { return b.runtime.Driver == DriverDocker && b.runtime.Sandbox }

// hasSandbox reports whether a job runs a container in gVisor. job may be nil.
func hasSandbox(job *api.Job) bool {
	return job != nil && slices.ContainsFunc(job.TaskGroups, func(g *api.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t *api.Task) bool { return t.Config["runtime"] == runtimespec.SandboxRuntime })
	})
}

// offline reports whether the pod asks for no network.
func (b *builder) offline() bool { return b.pod.Annotations[AnnotationSandboxNetwork] == "none" }

// checkSandbox rejects what a pod with its own kernel cannot have. It must be the last check.
func (b *builder) checkSandbox() {
	if value, set := b.pod.Annotations[AnnotationSandboxNetwork]; set {
		field := "metadata.annotations[" + AnnotationSandboxNetwork + "]"
		if !b.ownKernel() {
			b.reject(field, "works only in a sandbox: set runtimeClassName: %s", SandboxClass)
		} else if !b.offline() {
			b.reject(field, "%q is invalid: use none, or remove the annotation", value)
		}
	}
	writers := kernelWriters{b}
	if writers.checkSeparateFiles(); !b.ownKernel() {
		return
	}
	writers.checkWriters()
	spec := &b.pod.Spec
	if b.in.Node.Network == NetworkHost {
		b.reject("spec.runtimeClassName", "%s requires its own address, but pods of virtual node %s use the "+
			"client's network: set virtualNodes[].network to bridge", b.kernelKind(), b.in.Node.Name)
	}
	b.notInSandbox(spec.HostNetwork, "spec.hostNetwork")
	b.notInSandbox(spec.HostPID, "spec.hostPID")
	b.notInSandbox(spec.HostIPC, "spec.hostIPC")
	for _, v := range b.pod.Spec.Volumes {
		b.notInSandbox(v.HostPath != nil, "spec.volumes["+v.Name+"].hostPath")
	}
	pod := ptr.Deref(spec.SecurityContext, corev1.PodSecurityContext{})
	for _, ctl := range pod.Sysctls {
		b.onlyInVMPod(true, "spec.securityContext.sysctls["+ctl.Name+"]")
	}
	for _, c := range b.containers() {
		b.checkSandboxed(c, &pod)
	}
}

func (b *builder) checkSandboxed(c *container, pod *corev1.PodSecurityContext) {
	own, field := ptr.Deref(c.SecurityContext, corev1.SecurityContext{}), c.path+".securityContext."
	b.onlyInVMPod(isTrue(own.Privileged), field+"privileged")
	// The pod's kernel does not apply profiles and labels of the client.
	seccomp := firstNonZero(own.SeccompProfile, pod.SeccompProfile)
	apparmor := firstNonZero(own.AppArmorProfile, pod.AppArmorProfile)
	b.notInSandbox(seccomp.Type == corev1.SeccompProfileTypeLocalhost, field+"seccompProfile")
	b.notInSandbox(apparmor.Type == corev1.AppArmorProfileTypeLocalhost, field+"appArmorProfile")
	b.notInSandbox(b.asksForSELinux(c), field+"seLinuxOptions")
	for _, p := range c.Ports {
		b.notInSandbox(p.HostPort != 0, fmt.Sprintf("%s.ports[%d].hostPort", c.path, p.ContainerPort))
	}
	for _, m := range c.VolumeMounts {
		b.notInSandbox(nonDefault(m.MountPropagation, corev1.MountPropagationNone),
			c.path+".volumeMounts["+m.MountPath+"].mountPropagation")
	}
	if len(b.devices(c))+len(gpu.OfContainer(c.Container)) > 0 {
		b.reject(c.path+".resources.limits", "%s cannot use GPUs or other devices: remove them", b.kernelKind())
	}
	for _, p := range c.probes() {
		if b.offline() && p.Exec == nil {
			b.reject(c.path+"."+p.name, "cannot reach a sandbox without a network: use an exec probe")
		}
	}
	if l := c.Lifecycle; l != nil && b.offline() {
		if firstSet(l.PostStart).HTTPGet != nil || firstSet(l.PreStop).HTTPGet != nil {
			b.reject(c.path+".lifecycle", "httpGet cannot reach a sandbox without a network: use exec")
		}
	}
}

// kernelKind names the pod in a message.
func (b *builder) kernelKind() string {
	if b.inVM() {
		return "a VM pod"
	}
	return "a sandbox"
}

// firstSet returns the first value that is not nil, or the zero value.
func firstSet[T any](values ...*T) T {
	return ptr.Deref(cmp.Or(values...), *new(T))
}

// firstNonZero returns the container's value, or else the pod's. An empty value does not hide the pod's.
func firstNonZero[T comparable](own, pod *T) T {
	if nonZero(own) {
		return *own
	}
	return firstSet(pod)
}

// notInSandbox rejects a field if it is set. It replaces other rejections of the field, because no setting of the
// virtual node would help.
func (b *builder) notInSandbox(set bool, field string) {
	if set {
		b.rejectInstead(field, "is not allowed in "+b.kernelKind()+": remove it")
	}
}

// onlyInVMPod is [builder.notInSandbox] for a field that only gVisor cannot apply.
func (b *builder) onlyInVMPod(set bool, field string) {
	if set && b.sandboxed() {
		b.rejectInstead(field, "is not allowed in a sandbox: remove it, or "+useVMPod)
	}
}

func (b *builder) rejectInstead(field, reason string) {
	b.rejections = slices.DeleteFunc(b.rejections, func(r Rejection) bool { return r.Field == field })
	b.reject(field, "%s", reason)
}
