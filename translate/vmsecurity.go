package translate

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// The security contexts of a VM describe qemu, and not the guest. They do not change how qemu is confined
// (vmconfine.go), so they never change the machine.

// checkVMSecurity accepts the settings that qemu meets, adds a note for those that it meets in another way, and rejects
// the others. [builder.checkPodSecurity] has the remaining fields of the pod.
func (b *builder) checkVMSecurity(c *container) {
	pod, own := firstSet(b.pod.Spec.SecurityContext), firstSet(c.SecurityContext)
	// field returns the path of a setting that both contexts have.
	field := func(ofContainer bool, name string) string {
		if ofContainer {
			return c.path + ".securityContext." + name
		}
		return "spec.securityContext." + name
	}
	caps := firstSet(own.Capabilities)
	user, group := field(own.RunAsUser != nil, "runAsUser"), field(own.RunAsGroup != nil, "runAsGroup")
	nonRoot := field(own.RunAsNonRoot != nil, "runAsNonRoot")
	seccomp := cmp.Or(firstSet(own.SeccompProfile).Type, firstSet(pod.SeccompProfile).Type)
	const unsupported = "is not supported for VMs: remove it"
	for _, s := range []struct {
		set          bool
		field, cause string
	}{
		{isTrue(own.Privileged), field(true, "privileged"), unsupported},
		{nonDefault(own.ProcMount, corev1.DefaultProcMount), field(true, "procMount"), unsupported},
		{asksForWindows(own.WindowsOptions), field(true, "windowsOptions"), unsupported},
		{b.asksForSELinux(c), field(nonZero(own.SELinuxOptions), "seLinuxOptions"), unsupported},
		{nonZero(own.AppArmorProfile) || nonZero(pod.AppArmorProfile), field(nonZero(own.AppArmorProfile), "appArmorProfile"),
			unsupported},
		{len(pod.Sysctls) > 0, field(false, "sysctls"), "a VM has its own kernel: set them in the guest"},
		{nonDefault(&seccomp, corev1.SeccompProfileTypeRuntimeDefault), field(nonZero(own.SeccompProfile), "seccompProfile"),
			"qemu always has its own filter: use RuntimeDefault"},
		{ptr.Deref(b.userOf(c), 1) == 0, user, "describes qemu, which chooses its user: remove it"},
	} {
		if s.set {
			b.reject(s.field, "%s", s.cause)
		}
	}
	for _, name := range caps.Add {
		// qemu opens the container's ports before it gives up its privileges.
		if capability(name) != "NET_BIND_SERVICE" {
			b.reject(field(true, "capabilities.add"), "qemu keeps no capabilities, and the guest needs none: remove %s", name)
		}
	}

	const ownIDs = "qemu has a user and a group of its own instead, and the guest decides its own"
	_, staysRoot := b.pod.Annotations[AnnotationVMPCIDevices]
	for _, s := range []struct {
		set         bool
		field, note string
	}{
		{firstSet(own.RunAsNonRoot, pod.RunAsNonRoot), nonRoot, ""},
		{len(caps.Drop) > 0, field(true, "capabilities.drop"), ""},
		{isTrue(own.ReadOnlyRootFilesystem), field(true, "readOnlyRootFilesystem"),
			"holds for qemu, and the guest can write to its root disk"},
		{nonZero(b.userOf(c)), user, ownIDs},
		{b.groupOf(c) != nil, group, ownIDs},
		{len(pod.SupplementalGroups) > 0, field(false, "supplementalGroups"), ownIDs},
		{pod.FSGroup != nil, field(false, "fsGroup"), "qemu needs no group for its disks, and the files in them keep theirs"},
	} {
		switch {
		case !s.set:
		case staysRoot:
			b.reject(s.field, "qemu stays root with annotation %s: remove one of them", AnnotationVMPCIDevices)
		case s.note != "":
			b.note(s.field, "%s", s.note)
		case s.field == nonRoot && len(c.Command)+len(c.Args) > 0:
			b.note(s.field, "holds for qemu, and the command runs as the guest's root")
		}
	}
}
