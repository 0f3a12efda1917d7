// Package vmboot describes how far the guest of a running VM has come, as qemu runs also if its guest cannot.
//
// The agent keeps a [State] in the VM's record, and nomad-kubelet turns it into the pod's [Condition]. No text of the
// guest takes that way: an error of cloud-init can quote the user-data, which may be a Secret.
package vmboot

import corev1 "k8s.io/api/core/v1"

// A State is stored on clients, and is the reason of the [Condition]. An older agent reports none.
type State string

// The states.
const (
	// Firmware looks for something to boot.
	Firmware State = "InFirmware"
	// Booted means that the firmware has handed over, and that no failure is known.
	Booted           State = "Booted"
	NoBootDevice     State = "NoBootDevice"
	CloudInitFailed  State = "CloudInitFailed"
	CloudInitMissing State = "CloudInitMissing"
)

// Condition is in the status of a VM's pod while qemu runs. It is Unknown for [Firmware], and False for a failure.
const Condition corev1.PodConditionType = "nomad-kubelet.io/Booted"

// CloudInitProbe is the command that ends when cloud-init has. Exit code 2 means success with warnings (cloud-init,
// doc/rtd/explanation/return_codes.rst).
var CloudInitProbe = []string{"sh", "-c", "cloud-init status --wait; code=$?; [ $code -eq 0 ] || [ $code -eq 2 ]"}

const (
	// UEFI is the value of the annotation vm-firmware for the firmware of the client's distribution.
	UEFI = "uefi"
	// LacksUEFI is in the reason why Nomad has not placed such a VM.
	LacksUEFI = "they lack UEFI firmware: install the package ovmf there, or edk2-ovmf on RHEL"
)

// ConditionFor returns the condition without its times. uefi is true for a VM with any firmware but the BIOS. An unknown
// state gives the zero value.
func ConditionFor(s State, uefi bool) corev1.PodCondition {
	c := corev1.PodCondition{Type: Condition, Status: corev1.ConditionFalse, Reason: string(s)}
	switch {
	case s == Firmware:
		c.Status = corev1.ConditionUnknown
	case s == Booted:
		c.Status, c.Reason = corev1.ConditionTrue, ""
	case s == NoBootDevice && uefi:
		c.Message = `UEFI has found no bootable device. The disk needs the boot loader \EFI\BOOT\BOOTX64.EFI. ` +
			"If it is for a BIOS, create the VM without --uefi, or remove the annotation nomad-kubelet.io/vm-firmware"
	case s == NoBootDevice:
		c.Message = "the BIOS has found no bootable device. If the disk is for UEFI, create the VM with --uefi, " +
			"or give it the annotation nomad-kubelet.io/vm-firmware: " + UEFI
	case s == CloudInitFailed:
		c.Message = "the guest runs, but cloud-init has failed. In the guest, cloud-init status --long has the error"
	case s == CloudInitMissing:
		c.Message = "the guest runs, but has no cloud-init to wait for: set the annotation nomad-kubelet.io/vm-ready to agent"
	default:
		return corev1.PodCondition{}
	}
	return c
}

// In returns the condition in a status, or the zero value.
func In(s *corev1.PodStatus) corev1.PodCondition {
	for _, c := range s.Conditions {
		if c.Type == Condition {
			return c
		}
	}
	return corev1.PodCondition{}
}
