package translate

import (
	"encoding/json"
	"net/netip"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Files describes the files that a pod needs. The agent writes them before the containers start, and again when a
// source, such as a ConfigMap or Secret, changes.
type Files struct {
	// VM describes the pod's virtual machine. It is nil for a pod of containers.
	VM      *VM
	Volumes []FileVolume
	// Containers has the inputs of the containers. It is empty unless the job has [LayoutInputs].
	Containers []ContainerInputs
	// Items lists the Secrets, ConfigMaps and other sources that provide the content of the files.
	Items []Item
}

// FileVolume is a ConfigMap, Secret, downward API or projected volume. The agent updates all its files atomically.
type FileVolume struct {
	Name  string // name of the volume in the pod
	GID   *int64 // owner group, nil for root
	Files []VolumeFile
}

// VolumeFile is a file in a volume or on a VM's disk. If Item is set, the content comes from the entry of Files.Items
// with that key. Otherwise the content is Data.
type VolumeFile struct {
	Path string
	Item string // Item.Key
	Data string
	Mode int32
}

// VM describes a virtual machine for the agent.
type VM struct {
	Task string
	// Log is the container's [runtimespec.LogName].
	Log string
	// Lifecycle has the container's hooks, probes and stop settings: a podspec.Container as JSON.
	Lifecycle json.RawMessage
	// Address is the pod's IP address. It is empty if the pod uses the client's network.
	Address string
	// Command is true if the pod spec gives the VM a command. The VM shuts down when the command exits.
	Command bool
	// Guest is the network configuration for a guest that uses the pod's IP address. It is nil if qemu forwards ports
	// to the guest instead.
	Guest *Guest
	// NameServers are the pod's DNS servers, if Guest is nil.
	NameServers []string
	// Fence is set for untrusted code.
	Fence *fencespec.Spec
	// Image is the disk image to download, or nil if there is none.
	Image *Image
	// CDs are the CD images to download. The link to each is [vmspec.CD].
	CDs     []Image
	Disks   []Disk
	Machine vmspec.Machine
	Limits  vmlimits.Limits
	// Definition is the version of the rules by which the machine is made from the pod.
	Definition int
}

// Guest is the network configuration that the guest receives by DHCP.
type Guest struct {
	MAC string
	// Servers and Searches are the DNS servers and search domains. If Servers is empty, the guest also gets those of
	// the allocation's network status, or else those of the client's /etc/resolv.conf.
	Servers, Searches []string
	// Address is the one that the VM keeps, or zero. The caller sets it.
	Address netip.Addr `json:",omitzero"`
	// LAN is the second card, or nil.
	LAN *vmlan.Card `json:",omitempty"`
}

// Image is a disk image that the agent downloads from a URL or extracts from a container image.
type Image struct {
	Source, Checksum, Path, Policy string
	// Username and Password do not hold the registry credentials themselves. Each is the Key of an entry in
	// Files.Items, or empty if there are no credentials.
	Username, Password string
	// PrivateHosts are the hosts that the agent may download from even if their address is not public.
	PrivateHosts []string
}

// Disk is a disk of a VM. The agent creates it before the VM's first start. A new disk is empty unless Base or Files
// provides its content.
type Disk struct {
	// Path is absolute if the disk is in a Nomad host volume. Otherwise, it is relative to the VM's task directory.
	Path string
	// Persistent is the volumeHandle of the PersistentVolume that contains the disk. It is set only for volumes that
	// the agent created, not for Nomad host volumes.
	Persistent string
	// Memory makes the agent keep the disk in memory, because it may contain secrets.
	Memory bool
	// Base is the path of a read-only qcow2 or raw image. The disk stores only the VM's changes to that image. A
	// relative path starts at the disk's directory.
	Base string
	// Image is the container's image, as written in the pod spec. It is used only in error messages.
	Image string
	// SizeMB is the size of the disk in MiB, or 0 to use the image's size.
	SizeMB int64
	// Raw is true for the disk of a PersistentVolumeClaim. Such a disk has qemu's raw format, and is kept when the pod
	// is deleted. ReadOnly is true if the VM cannot write to the disk. A read-only disk must already exist.
	Raw, ReadOnly bool
	// Label is set only for an ISO 9660 disk. It is the label of the file system.
	Label string
	// Archive is true if the disk is a tar archive. The archive holds the files of the pod's volumes, the environment,
	// and a script that runs the command. The agent updates the archive when its content changes.
	Archive bool
	Files   []VolumeFile
	Program *Program
}

// Program is the process of a container, or the one inside a VM.
type Program struct {
	Env []Variable
	// Words holds the command and its arguments. If it is empty, the VM boots without running a command.
	Words []Value
	// Dir is the working directory of the command.
	// Message is the path of its termination message.
	Dir, Message string
}

// Variable is an environment variable.
type Variable struct {
	Name  string
	Value Value
}

// Value is the concatenation of its parts.
type Value []Part

// Part is a piece of a [Value]. Only one of its fields is set.
type Part struct {
	Text string // literal text
	Item string // the Key of an entry in Files.Items
}

// files returns what the agent must write: the files of the pod's volumes and the disks of a VM. The result refers to
// keys of ConfigMaps and Secrets, but does not contain their values. It is nil if there is nothing to write.
func (b *builder) files() *Files {
	f := &Files{VM: b.machine, Containers: b.inputs, Items: b.fileItems.list}
	gid := b.fsGroup()
	for i := range b.pod.Spec.Volumes {
		v := b.volumes[b.pod.Spec.Volumes[i].Name]
		if v == nil || v.mounted == nil || v.mounted.Kind != runtimespec.VolumeFiles {
			continue
		}
		vol := FileVolume{Name: v.Name, GID: gid, Files: make([]VolumeFile, 0, len(v.files))}
		for _, file := range v.files {
			if gid != nil {
				file.mode |= 0o440
			}
			vol.Files = append(vol.Files, VolumeFile{Path: file.path, Item: file.item, Data: file.data, Mode: file.mode & 0o777})
		}
		f.Volumes = append(f.Volumes, vol)
	}
	if f.VM == nil && len(f.Volumes)+len(f.Containers) == 0 {
		return nil
	}
	return f
}

// completeFiles is like [builder.files], but omits each volume for which a required ConfigMap, Secret or key is
// missing. It returns nil for a VM.
func (b *builder) completeFiles() *Files {
	f := b.files()
	if f == nil || b.runtime.Driver == DriverQemu {
		return nil
	}
	f.Volumes = slices.DeleteFunc(f.Volumes, func(v FileVolume) bool { return b.volumes[v.Name].incomplete })
	used := map[string]bool{}
	for _, v := range f.Volumes {
		for _, file := range v.Files {
			used[file.Item] = true
		}
	}
	for _, c := range f.Containers {
		for _, v := range c.Program.Env { // the other values are made of these
			for _, part := range v.Value {
				used[part.Item] = true
			}
		}
	}
	f.Items = slices.DeleteFunc(f.Items, func(it Item) bool { return !used[it.Key] })
	return f
}
