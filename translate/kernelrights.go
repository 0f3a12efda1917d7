package translate

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
)

// This file tells a pod with its own kernel which of its added capabilities do less than on a kubelet.

// useVMPod is the way out of each limit of gVisor.
const useVMPod = "use runtimeClassName: " + vmpod.Class

// idleInSandbox are the capabilities for operations that gVisor refuses or ignores.
var idleInSandbox = strings.Fields(`AUDIT_CONTROL AUDIT_READ BLOCK_SUSPEND BPF CHECKPOINT_RESTORE LEASE LINUX_IMMUTABLE
	MAC_ADMIN MAC_OVERRIDE PERFMON SYSLOG SYS_BOOT SYS_MODULE SYS_NICE SYS_PACCT SYS_RAWIO SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`)

// rawSockets handles an added NET_RAW in a sandbox. Docker grants it by default, and gVisor only on request. A class that
// does not allow it still accepts the pod, as Docker's default capabilities are always allowed.
func (b *builder) rawSockets(c *container, drop []corev1.Capability) {
	switch granted := notDropped(podkernel.NetRaw, drop); {
	case b.kernelRights() || b.hostAllows(podkernel.NetRaw):
		c.rights.Capabilities = append(c.rights.Capabilities, granted...)
	case len(granted) > 0:
		b.note(addedCapabilities(c), "the container runs without NET_RAW, so iptables and ping fail: set "+
			"virtualNodes[].runtimes[%q].kernelRights", firstSet(b.pod.Spec.RuntimeClassName))
	}
}

func addedCapabilities(c *container) string { return c.path + ".securityContext.capabilities.add" }

// explainRights needs the complete rights of the container.
func (b *builder) explainRights(c *container) {
	field, own := addedCapabilities(c), firstSet(c.SecurityContext)
	admin, raw := c.rights.Has(podkernel.NetAdmin), c.rights.Has(podkernel.NetRaw)
	if (b.inVM() && admin || b.sandboxed() && raw) && agentversion.Version(b.in.Node.Agent).Lacks(agentversion.KernelFirewall) {
		b.note(field, "iptables-legacy fails on a client with an agent before version %d: upgrade the clients",
			agentversion.KernelFirewall)
	}
	if !b.sandboxed() || len(c.rights.Capabilities) == 0 {
		return
	}
	if admin && !raw {
		b.note(field, "in a sandbox, iptables also needs NET_RAW: add it")
	}
	if admin {
		b.note(field, "gVisor has only iptables-legacy, and lacks tables and extensions that meshes use. If a rule fails, "+useVMPod)
	}
	// Whoever adds ALL does not ask for one of these.
	for _, added := range firstSet(own.Capabilities).Add {
		if name := capability(added); slices.Contains(idleInSandbox, name) && c.rights.Has(name) {
			b.note(field, "%s has little or no effect in a sandbox: remove it, or "+useVMPod, name)
		}
	}
	nonRoot := firstSet(own.RunAsNonRoot, firstSet(b.pod.Spec.SecurityContext).RunAsNonRoot)
	if nonRoot || firstSet(b.userOf(c)) != 0 {
		b.note(field, "only root gets added capabilities in a sandbox, because gVisor ignores setuid bits and file "+
			"capabilities: run as root, or "+useVMPod)
	}
}
