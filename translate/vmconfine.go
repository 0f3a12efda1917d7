package translate

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The user IDs of VMs are above those that systemd gives to containers, and below 2^31.
const (
	vmFirstUser = 0x70000000
	vmUsers     = 0x0ffe0000
)

// vmUser returns the user and group ID of qemu. It is even. swtpm gets the next one. These users own no file that
// another process can reach, so two VMs with the same ID could only send signals to each other.
func (b *builder) vmUser() uint32 {
	sum := sha256.Sum256([]byte(b.vmIdentity()))
	return vmFirstUser + binary.BigEndian.Uint32(sum[8:])%vmUsers&^1
}

// vmConfinement returns the options with which qemu gives up its privileges. It does so after it has opened its disks
// and devices, and before the guest runs. The result must not be escaped, because it has expressions for Nomad.
func (b *builder) vmConfinement() []string {
	// elevateprivileges=deny would forbid the change of the user.
	args := []string{"-sandbox", "on,obsolete=deny,spawn=deny,resourcecontrol=deny"}
	if b.vmNeedsNewAgent() {
		args = append(args, runWith("9.0", "-chroot", "chroot=", vmspec.Jail)...)
	} else {
		b.note("spec.runtimeClassName", "qemu can reach the files of other pods on its Nomad client: upgrade all clients")
	}
	if _, given := b.pod.Annotations[AnnotationVMPCIDevices]; given {
		b.note(vmField(AnnotationVMPCIDevices), "qemu runs as root, because it must lock the guest's memory for the devices")
		return args
	}
	return append(args, runWith("9.1", "-runas", "user=", fmt.Sprintf("%[1]d:%[1]d", b.vmUser()))...)
}

// runWith returns an option that has become a key of -run-with in a version of qemu.
func runWith(since, oldOption, key, value string) []string {
	older := qemuBefore(since)
	return []string{
		fmt.Sprintf(`${%s ? %q : "-run-with"}`, older, oldOption),
		fmt.Sprintf(`${%s ? "" : %q}%s`, older, key, value),
	}
}

// vmNeedsNewAgent reports whether the pod is a VM that cannot run with the agent of the first release. That agent
// creates no [vmspec.Jail], so other VMs go without one while such an agent is in the pool.
func (b *builder) vmNeedsNewAgent() bool {
	if b.machine == nil {
		return false
	}
	oldAgents := agentversion.Version(b.in.Node.Agent).Lacks(agentversion.Inputs)
	return !oldAgents || b.machine.Machine != vmspec.Machine{} || len(b.machine.CDs) > 0 ||
		b.machine.Definition > vmdefinition.First
}

// vmField returns the path of an annotation, for a rejection or a note.
func vmField(annotation string) string { return "metadata.annotations[" + annotation + "]" }
