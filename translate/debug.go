package translate

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// kubectl debug asks for SYS_PTRACE by default, and waits forever if its container is rejected. So a debug container
// gives up what the virtual node does not allow, with a note. It never gets more than another container.

// ptrace is the capability that the profile "general" adds (k8s.io/kubectl/pkg/cmd/debug/profiles.go).
const ptrace = "SYS_PTRACE"

// isDebugCopy reports whether a pod has the form of a copy from kubectl debug --copy-to. Nothing marks such a pod. But
// it has no owner, always sets shareProcessNamespace, and has a container that adds [ptrace].
func isDebugCopy(pod *corev1.Pod) bool {
	traces := func(c corev1.Container) bool {
		return slices.Contains(firstSet(firstSet(c.SecurityContext).Capabilities).Add, ptrace)
	}
	return len(pod.OwnerReferences) == 0 && pod.Spec.ShareProcessNamespace != nil &&
		(slices.ContainsFunc(pod.Spec.Containers, traces) || slices.ContainsFunc(pod.Spec.InitContainers, traces))
}

// debugs reports whether kubectl debug has made a container, or the copy that has it.
func (b *builder) debugs(c *container) bool { return b.debugCopy || ephemeral(b.pod, c.Name) != nil }

// checkSharedProcesses checks shareProcessNamespace, which a debug copy has by default.
func (b *builder) checkSharedProcesses() {
	const field = "spec.shareProcessNamespace"
	switch {
	case !isTrue(b.pod.Spec.ShareProcessNamespace) || b.ownAddress():
	case b.debugCopy:
		b.note(field, "has no effect in the client's network: each container sees only its own processes")
	default:
		b.reject(field, "requires a pod that does not use the client's network")
	}
}
