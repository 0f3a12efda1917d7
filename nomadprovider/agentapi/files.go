package agentapi

import "encoding/json"

// Entry is one line of the list of a pod's files. Exactly one of VM, Volume, Disk, File and End is
// set. VM comes first. A file belongs to the volume or disk before it.
type Entry struct {
	VM *VM `json:"vm,omitempty"`
	// Volume is the name of a directory. All its files change at once.
	Volume string `json:"volume,omitempty"`
	// Disk is the path of a VM's disk. It is absolute for a disk in a Nomad host volume, and otherwise
	// relative to the directory of the VM's task. The agent does not change an existing disk, except an archive.
	Disk string `json:"disk,omitempty"`
	// Persistent is the name of the PersistentVolume that contains the disk.
	Persistent string `json:"persistent,omitempty"`
	// Memory is true for a disk that must be in memory, because it may contain secrets.
	Memory bool `json:"memory,omitempty"`
	// Base is the path of the image that the disk is based on, absolute or relative to the disk's directory.
	// Image is the image's name for error messages.
	Base  string `json:"base,omitempty"`
	Image string `json:"image,omitempty"`
	// SizeMB is the disk's size in MiB, 0 for the size of the image.
	SizeMB int64 `json:"sizeMB,omitempty"`
	// Raw is true for an unformatted disk that is kept when its VM is deleted. If it is ReadOnly, it must
	// exist.
	Raw      bool `json:"raw,omitempty"`
	ReadOnly bool `json:"readOnly,omitempty"`
	// Label is the label of the disk's ISO 9660 file system. It is empty for other kinds of disks.
	Label string `json:"label,omitempty"`
	// Archive is true for a disk that is a tar archive of its files and of Process.
	Archive bool     `json:"archive,omitempty"`
	Process *Process `json:"process,omitempty"`
	// File is a path relative to the volume or disk, and Data the content of the file.
	File string `json:"file,omitempty"`
	Data []byte `json:"data,omitempty"`
	Mode uint32 `json:"mode,omitempty"` // permission bits, and 02000 for setgid
	GID  int    `json:"gid,omitempty"`
	// End is true in the last entry. Without it, the list is incomplete.
	End bool `json:"end,omitempty"`
}

// VM describes a virtual machine, without its disks.
type VM struct {
	// Task is the name of the VM's Nomad task, and Log the container's runtimespec.LogName.
	Task string `json:"task"`
	Log  string `json:"log"`
	// Lifecycle is a podspec.Container. Address is the pod's address, empty for a pod in the client's network.
	Lifecycle json.RawMessage `json:"lifecycle,omitempty"`
	Address   string          `json:"address,omitempty"`
	// Command is true if the VM ends when the command of its container ends.
	Command bool `json:"command,omitempty"`
	// Guest is set if the guest has the pod's address.
	Guest *Guest `json:"guest,omitempty"`
	// Image is the disk image to fetch, nil for none.
	Image *Image `json:"image,omitempty"`
}

// Guest is the network configuration of a VM's guest that has the pod's address.
type Guest struct {
	MAC string `json:"mac"`
	// Servers and Searches are the pod's DNS servers and search domains. If Servers is empty, the guest gets the
	// client's DNS settings.
	Servers  []string `json:"servers,omitempty"`
	Searches []string `json:"searches,omitempty"`
}

// Image is a disk image at a URL or in a container image.
type Image struct {
	// Source is an http or https URL, or the name of a container image.
	Source string `json:"source"`
	// Checksum is the expected checksum of an image at a URL, such as sha256:..., empty for no check.
	Checksum string `json:"checksum,omitempty"`
	// Path is the path of the disk in a container image, empty for the only file below /disk.
	Path string `json:"path,omitempty"`
	// Policy is the container's imagePullPolicy.
	Policy string `json:"policy,omitempty"`
	// Username and Password are for the registry of a container image.
	Username string `json:"username,omitempty"`
	Password string `json:"password,omitempty"`
	// PrivateHosts are the hosts that a URL may name although their addresses are not public.
	PrivateHosts []string `json:"privateHosts,omitempty"`
}

// Process is the environment of a VM's container and, if there is one, its command.
type Process struct {
	Env   []Variable `json:"env,omitempty"`
	Words [][]byte   `json:"words,omitempty"`
	Dir   string     `json:"dir,omitempty"`
	// Message is the path of the file with the command's termination message.
	Message string `json:"message,omitempty"`
}

// Variable is an environment variable.
type Variable struct {
	Name  string `json:"name"`
	Value []byte `json:"value"`
}
