// Package podkernel describes a pod that has its own kernel: gVisor, or Linux in a VM. See docs/design/pod-kernels.md.
//
// The runtime and the guest program import this package, so it must not import net.
package podkernel

import "github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"

// Spec is the part of a container's instructions that the pod's kernel gets instead of Docker. It is stored in jobs.
// The rule of package runtimespec applies: no field refers to a resource of the client.
type Spec struct {
	// Pod is the same for all containers.
	Pod    Pod    `json:"pod"`
	Rights Rights `json:"rights,omitzero"`
	// Shares has the mounts of claims and of emptyDir volumes, by their path.
	Shares map[string]Share `json:"shares,omitempty"`
	// Target is the task whose processes an ephemeral container sees, or empty.
	Target string `json:"target,omitempty"`
}

// Pod is what a kernel needs for its start.
type Pod struct {
	// CPUShares, CPULimit in millicores and Processes apply on the client. 0 means no limit.
	CPUShares int   `json:"cpuShares"`
	CPULimit  int64 `json:"cpuLimit,omitempty"`
	Processes int64 `json:"processes,omitempty"`
	// MemoryMB is the limit of gVisor with all its containers. In a VM, it is what the containers have together.
	MemoryMB int64 `json:"memoryMB"`
	// SharePID is true if the containers see each other's processes.
	SharePID bool `json:"sharePID,omitempty"`
	// Held are the volumes that the kernel keeps in a file system of its own.
	Held []Volume `json:"held,omitempty"`
	// Fence is set for untrusted code.
	Fence *fencespec.Spec `json:"fence,omitempty"`

	// The other fields are for a VM.

	CPUs    int64             `json:"cpus,omitempty"`
	Sysctls map[string]string `json:"sysctls,omitempty"`
	// User is the user and group ID of qemu.
	User uint32 `json:"user,omitempty"`
}

// Volume is an emptyDir volume that ends with the kernel.
type Volume struct {
	Name string `json:"name"`
	// OnDisk is true if the data is in one file on the client. Only gVisor can do that.
	OnDisk bool `json:"onDisk,omitempty"`
	// Options are those of a tmpfs.
	Options string `json:"options"`
}

// SharedMemory is /dev/shm. No volume of a pod can have this name.
var SharedMemory = Volume{Name: "Shm", Options: "mode=1777,size=67108864"}

// Rights are what a container may do to its pod's kernel, beyond the defaults of Docker.
type Rights struct {
	// Capabilities are among [Capabilities]. Docker's default NET_RAW works in gVisor only if it is here.
	Capabilities []string `json:"capabilities,omitempty"`
	Privileged   bool     `json:"privileged,omitempty"`
	// Seccomp is true if a container in a VM gets Docker's filter.
	Seccomp bool `json:"seccomp,omitempty"`
}

// A Share says how a mount reaches the kernel. Mounts with one name are one file system in a VM, so that they share
// locks and sockets.
type Share struct {
	Name string `json:"name"`
	// Held is true if Name is among [Pod.Held].
	Held bool `json:"held,omitempty"`
	// Whole is true if the VM gets the whole volume, and applies the subPath itself.
	Whole bool `json:"whole,omitempty"`
	// Writable is true if a container of the pod may write there.
	Writable bool `json:"writable,omitempty"`
}

// AcceleratorVariable is the environment variable in which Nomad passes the client's accelerator to the runtime.
const AcceleratorVariable = "NOMAD_KUBELET_ACCELERATOR"

// Usage is what the kernel reports about a container. The pod can forge it. Times are in nanoseconds, and sizes in bytes.
type Usage struct {
	CPU              uint64 `json:"cpu"`
	Periods          uint64 `json:"periods,omitempty"`
	ThrottledPeriods uint64 `json:"throttledPeriods,omitempty"`
	Throttled        uint64 `json:"throttled,omitempty"`
	Memory           uint64 `json:"memory"`
	WorkingSet       uint64 `json:"workingSet"`
	RSS              uint64 `json:"rss,omitempty"`
	Cache            uint64 `json:"cache,omitempty"`
	Faults           uint64 `json:"faults,omitempty"`
	MajorFaults      uint64 `json:"majorFaults,omitempty"`
}
