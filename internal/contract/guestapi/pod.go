package guestapi

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// SignRuns says that a process has started, and SignEnded that it has ended before its program was seen to run.
const SignRuns, SignEnded = '\n', 'e'

// These requests are only for the VM of an ordinary pod, in which the guest program is the first process. Its keeper
// boots it with the program of its own release, so they need no version.
const (
	// OpPrepare applies [Request.Machine]. It comes first.
	OpPrepare Op = "prepare"
	// OpRun runs [Request.Process] with runc. The first byte of the output is [SignRuns] or [SignEnded].
	OpRun Op = "run"
	// OpKill sends [Request.Signal] to a container, or to the process group of a command.
	OpKill Op = "kill"
	// OpRemove deletes a container. Its code is 1 if one of the processes was killed for lack of memory.
	OpRemove Op = "remove"
	// OpUsage writes the [podkernel.Usage] of a container as JSON.
	OpUsage Op = "usage"
	// OpDial connects to [Request.Port] on localhost. The first byte of the output says that it has.
	OpDial Op = "dial"
	// OpLinger is [podkernel.AwaitSent].
	OpLinger Op = "linger"
	// OpClock adds [Request.Shift] to the guest's clock. It then writes the time as JSON.
	OpClock Op = "clock"
)

// The paths in such a guest.
const (
	// ShareTag names the virtiofs that is its root.
	ShareTag = "pod"
	// BootModules is in the initial RAM disk. Its files are loaded in the order of their names.
	BootModules = "modules"
	// Runc and Modprobe are the client's programs.
	Runc, Modprobe = "/sbin/runc", "/sbin/modprobe"
	// MountsDir has the root file systems and the volumes of the containers.
	MountsDir = "/mounts"
	// HeldDir has the [podkernel.Pod.Held].
	HeldDir = "/run/held"
	// ProcessesDir has a directory for each [Process], and for [PauseID].
	ProcessesDir = "/run/processes"
	// PIDNamespace is the file in such a directory through which others can join.
	PIDNamespace = "pid.ns"
	// Cgroup has one for each container.
	Cgroup = "/pod"
)

// PauseID is the process that owns the PID namespace of [podkernel.Pod.SharePID].
const PauseID = "pause"

// Machine has the settings of the guest.
type Machine struct {
	// Files is how many files of the client the guest should keep in its caches.
	Files int `json:"files"`
	podkernel.Pod
	Hostname string `json:"hostname"`
	// Network is nil if the guest has only its loopback device.
	Network *podkernel.Network `json:"network,omitempty"`
}

// Process is a container, or a command in one.
type Process struct {
	// Container is set for a command.
	Container string `json:"container,omitempty"`
	// Spec is the OCI specification of the container, or the process of the command.
	Spec []byte `json:"spec"`
	// Sources are the container's own entries of [MountsDir], and Shared those that it has with others.
	Sources []string `json:"sources,omitempty"`
	Shared  []string `json:"shared,omitempty"`
	// SubPaths are mounted in the directory of the process, by name.
	SubPaths map[string]SubPath `json:"subPaths,omitempty"`
	// Firewall is true if the container may change the pod's firewall.
	Firewall bool `json:"firewall,omitempty"`
}

// SubPath is a part of a volume. No link leads out of it.
type SubPath struct {
	Volume string `json:"volume"`
	Path   string `json:"path"`
}
