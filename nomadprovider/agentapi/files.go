package agentapi

import (
	"encoding/json"
	"net/netip"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Entry is one line in the body of a [VolumesPath] request, which lists a pod's volumes, disks and files. Each entry
// sets exactly one of the fields VM, Container, Volume, Disk, File and End. If the pod is a VM, the VM entry must come
// first. A File entry belongs to the last Volume or Disk entry before it.
type Entry struct {
	VM *VM `json:"vm,omitempty"`
	// Container has the inputs for the next start of a container. It needs [InputsProtocol].
	Container *inputs.Container `json:"container,omitempty"`
	// Volume is the name of a volume. The agent writes the volume to a directory with that name. The volume's files are
	// the next entries in the request. They replace the old content atomically.
	Volume string `json:"volume,omitempty"`
	// Disk is the path of a VM's disk, relative to the VM's task directory. For a disk in a Nomad host volume, the path
	// is absolute.
	Disk string `json:"disk,omitempty"`
	// Persistent is the name of the PersistentVolume that contains the disk.
	Persistent string `json:"persistent,omitempty"`
	// Memory is true for a disk that must be in memory, because it may contain secrets.
	Memory bool `json:"memory,omitempty"`
	// Base is the path of the disk's base image, absolute or relative to the disk's directory.
	Base string `json:"base,omitempty"`
	// Image is the name of the base image, for error messages.
	Image string `json:"image,omitempty"`
	// SizeMB is the disk's size in MiB. If it is 0, the disk is as large as the image.
	SizeMB int64 `json:"sizeMB,omitempty"`
	// Raw is true for the disk of a PersistentVolumeClaim. Such a disk has qemu's raw format, and outlives the VM.
	Raw bool `json:"raw,omitempty"`
	// ReadOnly is true for a read-only disk. If a read-only raw disk is missing, the agent returns an error instead of
	// creating the disk.
	ReadOnly bool `json:"readOnly,omitempty"`
	// Label is the label of the disk's ISO 9660 file system. It is empty for other kinds of disks.
	Label string `json:"label,omitempty"`
	// Archive is true if the disk is a tar archive. The File entries after this entry are the archive's content. The
	// agent updates an existing archive, but never rewrites other kinds of disks.
	Archive bool     `json:"archive,omitempty"`
	Process *Process `json:"process,omitempty"`
	// File is the path of a file, relative to its volume or disk.
	File string `json:"file,omitempty"`
	// Data is the content of the file.
	Data []byte `json:"data,omitempty"`
	Mode uint32 `json:"mode,omitempty"` // permission bits, and 02000 for setgid
	GID  int    `json:"gid,omitempty"`
	// End is true in the last entry. The agent uses it to detect a truncated list.
	End bool `json:"end,omitempty"`
	// Stamp describes the whole list. Only the last entry has it.
	Stamp Stamp `json:"stamp,omitzero"`
}

// Stamp describes a list of files. The agent only keeps it, and reports it in [Run.Files]. A new leader then knows
// whether it must send the files again.
type Stamp struct {
	// Sum is a checksum of the list without its service account tokens.
	Sum string `json:"sum"`
	// Refresh is when the first token must be replaced. It is zero if there are no tokens.
	Refresh time.Time `json:"refresh,omitzero"`
}

// MachineProtocol is the version of this API that runs VMs of the second definition.
const MachineProtocol = agentversion.SecondMachine

// VM describes a virtual machine, without its disks.
type VM struct {
	// Task is the name of the VM's Nomad task.
	Task string `json:"task"`
	// Log is the name of the VM's log, from runtimespec.LogName.
	Log string `json:"log"`
	// Lifecycle has the hooks and probes: a podspec.Container as JSON.
	Lifecycle json.RawMessage `json:"lifecycle,omitempty"`
	// Address is the pod's IP address, or empty if the pod uses the host network.
	Address string `json:"address,omitempty"`
	// Command is true if the pod spec sets `command` or `args`. The VM then runs that command, and ends with it.
	Command bool `json:"command,omitempty"`
	// Guest holds the VM's network settings. It is set only if the VM uses the pod's IP address (tap networking).
	Guest *Guest `json:"guest,omitempty"`
	// NameServers are the pod's DNS servers, if Guest is nil. Without them, qemu asks the server of the Nomad client.
	NameServers []string `json:"nameServers,omitempty"`
	// Fence is set for untrusted code. The job of such a VM requires an agent that knows it.
	Fence *fencespec.Spec `json:"fence,omitempty"`
	// Image is the disk image to fetch, or nil if there is none.
	Image *Image `json:"image,omitempty"`
	// CDs are the CD images to fetch. They and Machine need [InputsProtocol].
	CDs     []Image        `json:"cds,omitempty"`
	Machine vmspec.Machine `json:"machine,omitzero"`
	// Limits is zero from an earlier release of nomad-kubelet. An older agent ignores it.
	Limits vmlimits.Limits `json:"limits,omitzero"`
}

// Guest configures the network inside a VM that uses the pod's IP address.
type Guest struct {
	MAC string `json:"mac"`
	// Servers are the pod's DNS servers. If there are none, the guest gets the DNS settings of the Nomad client.
	Servers []string `json:"servers,omitempty"`
	// Searches are the pod's DNS search domains.
	Searches []string `json:"searches,omitempty"`
	// Address is the one that the VM keeps. If it is zero, the guest gets the address from CNI.
	Address netip.Addr `json:"address,omitzero"`
	// LAN is the second card, or nil.
	LAN *vmlan.Card `json:"lan,omitempty"`
}

// Image is a disk image at a URL or in a container image.
type Image struct {
	// Source is an http or https URL, or the name of a container image.
	Source string `json:"source"`
	// Checksum is the expected checksum of an image at a URL, such as "sha256:...". If it is empty, the agent skips
	// the check.
	Checksum string `json:"checksum,omitempty"`
	// Path is the path of the disk in a container image. If it is empty, the agent uses the only file below /disk.
	Path string `json:"path,omitempty"`
	// Policy is the container's imagePullPolicy.
	Policy string `json:"policy,omitempty"`
	// Username is the user name for the image registry.
	Username string `json:"username,omitempty"`
	// Password is the password for the image registry.
	Password string `json:"password,omitempty"`
	// Logins are all logins for the registry. An older agent knows only Username and Password.
	Logins []inputs.Login `json:"logins,omitempty"`
	// PrivateHosts lists the download hosts that may have a private IP address. All others must have a public one.
	PrivateHosts []string `json:"privateHosts,omitempty"`
}

// Process holds a container's environment variables and command, for use inside a VM.
type Process struct {
	Env []Variable `json:"env,omitempty"`
	// Words holds `command` and then `args` from the pod spec. It is empty if the pod sets neither.
	Words [][]byte `json:"words,omitempty"`
	Dir   string   `json:"dir,omitempty"`
	// Message is the path of the file with the command's termination message.
	Message string `json:"message,omitempty"`
}

// Variable is an environment variable.
type Variable struct {
	Name  string `json:"name"`
	Value []byte `json:"value"`
}
