package vmspec

import "strconv"

// Machine describes what the agent does for a VM beside its disks and its network. It is zero for most VMs.
type Machine struct {
	// Root is set if the root disk is in a PersistentVolume. qemu then waits for the agent on [Control].
	Root *Root `json:"root,omitempty"`
	// FirmwareVars is the file on the client from which the UEFI variables are copied for the first boot.
	FirmwareVars string `json:"firmwareVars,omitempty"`
	// UEFI is true if the VM has the firmware of the client's distribution, and variables from its template.
	UEFI bool `json:"uefi,omitempty"`
	// TPMUser is the user ID for swtpm, or 0 if the VM has no TPM.
	TPMUser uint32 `json:"tpmUser,omitempty"`
	// Screen is true if port-forward reaches the socket [Screen] at [ScreenPort].
	Screen bool `json:"screen,omitempty"`
}

// Root is a root disk in a PersistentVolume.
type Root struct {
	// Claim is the name of the claim, for messages.
	Claim string `json:"claim"`
	// Persistent is the name of a volume that the agent has created. For a Nomad host volume, Dir is set instead.
	Persistent string `json:"persistent,omitempty"`
	Dir        string `json:"dir,omitempty"`
	// SizeMB is the capacity of the volume in MiB.
	SizeMB int64 `json:"sizeMB"`
	// Image is the container's image. Base is its file, absolute or relative to the task's directory, or empty for an
	// empty disk.
	Image string `json:"image"`
	Base  string `json:"base,omitempty"`
	// Definition is the version of the machine, from 3 on. Asked is true if the pod names it, so that it also applies to
	// the disk of an earlier machine.
	Definition int  `json:"definition,omitempty"`
	Asked      bool `json:"asked,omitempty"`
	// Suspend is set if the end of the pod saves the VM's memory.
	Suspend *Suspend `json:"suspend,omitempty"`
}

// Suspend has what decides whether a saved memory still fits, beside qemu's machine type and arguments.
type Suspend struct {
	// Definition is the version of the rules by which the machine was made from the pod. 0 means 1.
	Definition int `json:"definition,omitempty"`
	// Guest is a checksum of what the guest applies only when it boots: the command and the mounts.
	Guest string `json:"guest"`
	// Disks are the paths of the other claims' disks, absolute or relative to the task's directory.
	Disks []string `json:"disks,omitempty"`
	// DHCP is the MAC of the network card whose address changes with the pod, or empty. If the VM keeps its address, a
	// space and that address follow, as a CIDR. A guest that has it already does not ask again.
	DHCP string `json:"dhcp,omitempty"`
	// UserMAC is the MAC that this card has in the network user. It is set if the pod has not asked for tap itself. For a
	// memory with that MAC, nomad-kubelet then gives the pod another job.
	UserMAC string `json:"userMAC,omitempty"`
	// OnRequest is true if the VM resumes a memory, but saves one only if the request to stop it says so.
	OnRequest bool `json:"onRequest,omitempty"`
	// ReplacesJob is true if nomad-kubelet gives the pod another job when the memory needs another machine type.
	ReplacesJob bool `json:"replacesJob,omitempty"`
}

// More sockets of qemu, in the directory of its task.
const (
	// Control is the agent's QMP socket. A VM of the first definition has it only with a [Root].
	Control = "ctl.sock"
	// Screen is qemu's VNC server.
	Screen = "vnc.sock"
	// TPM is the control socket of swtpm.
	TPM = "tpm.sock"
)

// ScreenPort is the port at which port-forward reaches the screen.
const ScreenPort = 5900

// Paths relative to the directory of a VM's task.
const (
	// Jail is the root directory of qemu while the guest runs.
	Jail = "local/.k8s/jail"
	// FirmwareCode is a link to the firmware of a VM with [Machine.UEFI].
	FirmwareCode = "local/uefi-code.fd"
	// State is the directory of the following files. For a VM with a [Root], it is a link to the volume.
	State = "local/state"
	// RootDisk is the disk of a [Root]: one qcow2 file without a backing file.
	RootDisk = State + "/root.qcow2"
	// MemoryDisk is a qcow2 file that the guest does not see. Its snapshot is the memory of a suspended VM.
	MemoryDisk = State + "/memory.qcow2"
	// FirmwareVars has the UEFI variables.
	FirmwareVars = State + "/uefi-vars.fd"
	// TPMState is the directory of swtpm.
	TPMState = State + "/tpm"
)

// qemu's names of [RootDisk] and [MemoryDisk].
const (
	RootDrive  = "root"
	MemoryNode = "memory"
)

// CD returns the path of the link to the nth CD image that the agent has downloaded.
func CD(n int) string { return "local/cd" + strconv.Itoa(n) }
