// Package runtimespec defines the instructions that a job gives to the runtime (nomadprovider/podruntime).
//
// Never add a field that holds a host path or refers to any other resource of the Nomad client. The runtime runs as
// root, so anyone who can submit a Nomad job would get root access to that resource. [Container.Allocation] and
// [VolumePersistent] break this rule: they let any job mount the volumes of a pod. Running pods depend on them.
package runtimespec

import (
	"encoding/hex"
	"encoding/json"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// Runtime is the name of the runtime in the Docker engine and in jobs.
const Runtime = "nomad-kubelet"

// SandboxRuntime is the name under which Docker knows the runtime a second time. It then runs containers in gVisor.
const SandboxRuntime = "nomad-kubelet-sandbox"

// Variable is the environment variable that holds a [Container] as JSON. The runtime removes the variable. A container
// without this variable does not belong to a pod, and the runtime starts it unchanged.
const Variable = "K8S_RUNTIME"

// PullUsername and PullPassword are the environment variables with the login for the image's registry. Nomad's docker
// driver uses them. The runtime removes them from the container's environment.
const (
	PullUsername = "K8S_PULL_USERNAME"
	PullPassword = "K8S_PULL_PASSWORD"
)

// VisibleDevices is the variable with which Nomad's device plugin assigns GPUs to a container.
const VisibleDevices = "NVIDIA_VISIBLE_DEVICES"

// PodAddress is a marker in variables, arguments and [Container.Hosts]. The runtime replaces it with the pod's IP.
const PodAddress = "$(K8S_POD_ADDRESS)"

// StagingDir is a directory in the container for temporary mount points. The runtime moves volumes from here to their
// final paths. See [Container.Moved].
const StagingDir = "/.k8s/"

// namePrefix is the prefix of the names that [EncodeName] returns.
const namePrefix = "K8S_NAME_"

// MessageFile is the path of a container's termination message in the directory of its task. The runtime mounts the
// file, and reads it after the container has ended.
const MessageFile = "local/.k8s/term"

// Container describes the changes that the runtime makes to a container before the start.
type Container struct {
	// Log is the [LogName] of the container.
	Log string `json:"log"`
	// Idle is true for a task that only holds a reservation. It runs the sleeper, and has no other instruction.
	Idle bool `json:"idle,omitempty"`
	// Once makes the runtime refuse a second start with the error [HasRun]. The job also turns off Nomad's restarts,
	// but Nomad may still start the container again after a restart of the client.
	Once bool `json:"once,omitempty"`
	// Rule defines when the container may start. If it is nil, the runtime never delays the start.
	Rule *Rule `json:"rule,omitempty"`
	// Lifecycle is a podspec.Container as JSON. It tells the agent the container's hooks, probes and stop settings.
	Lifecycle json.RawMessage `json:"lifecycle,omitempty"`
	// StdinOnce is true if the container's standard input closes when the first attach session ends.
	StdinOnce bool `json:"stdinOnce,omitempty"`
	// NonRoot turns on the runAsNonRoot check if it is not empty. It holds the pod and container names for the error
	// message.
	NonRoot string `json:"nonRoot,omitempty"`
	// Group is the primary group of the container's process. It is set only if the pod has runAsGroup without
	// runAsUser. The user then comes from the image.
	Group *int64 `json:"group,omitempty"`
	// OtherGroups has the pod's supplementalGroups and fsGroup if Group or StrictGroups is set. One of them can be the
	// image's primary group, which the runtime removes otherwise.
	OtherGroups []int64 `json:"otherGroups,omitempty"`
	// StrictGroups is true if the process gets none of the additional groups that the image has for its user.
	StrictGroups bool `json:"strictGroups,omitempty"`
	// FileValues are the variables that the runtime reads from the pod's volumes at each start.
	FileValues []FileValue `json:"fileValues,omitempty"`
	// GPU is true if the container's own task has NVIDIA GPUs. Nomad then sets [VisibleDevices].
	GPU bool `json:"gpu,omitempty"`
	// HeldGPUs is the number of those that another task reserves for the container. Its inputs have their IDs.
	HeldGPUs int `json:"heldGPUs,omitempty"`
	// Moved maps a volume's temporary path in [StagingDir] to its final path. It is needed for paths that already have
	// a mount, such as /dev/shm, because Docker rejects a second mount there. The runtime replaces the existing mount
	// with the volume.
	Moved map[string]string `json:"moved,omitempty"`
	// SubPaths maps a mount path to a file or directory in the volume. The runtime mounts this sub-path instead of the
	// whole volume. Symbolic links in a sub-path cannot leave the volume.
	SubPaths map[string]SubPath `json:"subPaths,omitempty"`
	// Volumes are the pod's volumes that the runtime mounts, by mount path.
	Volumes map[string]Volume `json:"volumes,omitempty"`
	// Writable has the paths of the read-only mounts whose claim or host path is not read-only itself. Behind each
	// other read-only mount of one, the runtime changes nothing, not even for a sub-path.
	Writable []string `json:"writable,omitempty"`
	// Allocation is set only for an ephemeral container, which has a separate job. It is the ID of the pod's
	// allocation.
	Allocation string `json:"allocation,omitempty"`
	// Groups maps a mount path to the pod's fsGroup. The runtime changes the group of the mounted directory to this ID.
	Groups map[string]int64 `json:"groups,omitempty"`
	// Message is the path of the termination message file, or empty if there is none.
	Message string `json:"message,omitempty"`
	// Hosts is the content of /etc/hosts. If it is empty, the pod gets a copy of the client's file.
	Hosts string `json:"hosts,omitempty"`
	// Resolver has lines of /etc/resolv.conf. They replace those of Docker's file that begin with the same word.
	Resolver string `json:"resolver,omitempty"`
	// ResolverAdds is true if they add to those lines instead, as dnsConfig does with dnsPolicy Default.
	ResolverAdds bool `json:"resolverAdds,omitempty"`
	// HostAliases is the text that follows that copy.
	HostAliases string `json:"hostAliases,omitempty"`
	// Processes is the maximum number of the container's processes and threads, or 0 for no limit.
	Processes int64 `json:"processes,omitempty"`
	// MeasureDisk is true if the pod has a limit of disk space. The agent then reports the container's usage.
	MeasureDisk bool `json:"measureDisk,omitempty"`
	// Resources is nil in the jobs of the first release.
	Resources *Resources `json:"resources,omitempty"`
	// Pod has the limits and the shares of all containers together. It is nil without pod-level resources.
	Pod *Resources `json:"pod,omitempty"`
	// Inputs is true if the container gets its image, environment and arguments from the agent.
	Inputs bool `json:"inputs,omitempty"`
	// Mounts is true if the container waits until the agent has prepared the volumes of its pod.
	Mounts bool `json:"mounts,omitempty"`
	// Offline is true if the container's own kernel gets only a loopback device.
	Offline bool `json:"offline,omitempty"`
	// Namespaces are those that the agent creates for the pod. The container waits for them.
	Namespaces podns.Kind `json:"namespaces,omitempty"`
	// UnmaskedProc is true for procMount Unmasked. It has an effect only in a user namespace.
	UnmaskedProc bool `json:"unmaskedProc,omitempty"`
	// Kernel is set if the pod has one kernel for all its containers.
	Kernel *podkernel.Spec `json:"kernel,omitempty"`
}

// AliasRepository is the repository of all aliases. Nothing can listen on port 0, so a pull from it fails at once.
const AliasRepository = "localhost:0/pod"

// Alias returns the local name that the agent gives to the image of a container with [Container.Inputs].
func Alias(allocation, task string) string { return AliasRepository + ":" + task + "-" + allocation }

// Resources has the settings of a container that Nomad's resources cannot express.
type Resources struct {
	// CPULimit is in millicores, or 0 for no limit.
	CPULimit int64 `json:"cpuLimit,omitempty"`
	// CPUShares replaces the shares from the task's reservation, unless it is 0.
	CPUShares int `json:"cpuShares,omitempty"`
	// MemoryLimit, in bytes, replaces the limit from the task's reservation, unless it is 0.
	MemoryLimit int64 `json:"memoryLimit,omitempty"`
	// MemoryReservation, in bytes, replaces the soft limit, unless it is 0.
	MemoryReservation int64 `json:"memoryReservation,omitempty"`
	// Class and MemoryRequest, in bytes, decide which container the kernel kills first if the machine has no memory.
	Class         Class `json:"class,omitempty"`
	MemoryRequest int64 `json:"memoryRequest,omitempty"`
}

// Class is a pod's QoS class.
type Class string

// The values of [Class].
const (
	Guaranteed Class = "Guaranteed"
	Burstable  Class = "Burstable"
	BestEffort Class = "BestEffort"
)

// Rule defines when a container of a pod may start. A restart must also wait for the back-off.
type Rule struct {
	// After lists the containers that this container waits for, by task name. It waits until each of them is
	// [Rule.Done].
	After []string `json:"after,omitempty"`
	// Done is the condition that this container must meet before the next containers start.
	Done Done `json:"done,omitempty"`
	// Once is true if the container must run only once. Nomad may still restart the task, but the runtime then blocks
	// the start of the container.
	Once bool `json:"once,omitempty"`
	// Init is true if the container is also an init container. Nomad goes on only when its task has succeeded.
	Init bool `json:"init,omitempty"`
	// Final lists the exit codes after which the container must not run again. Nomad still restarts the task, but the
	// runtime then blocks the start of the container.
	Final []int32 `json:"final,omitempty"`
}

// Done is a condition that a container must meet before the next containers start, such as "has started".
type Done string

// The values of [Done].
const (
	// DoneEnded means that the container has ended with exit code 0.
	DoneEnded Done = ""
	// DoneStarted means that the container has started.
	DoneStarted Done = "started"
	// DoneReady means that the container's postStart hook and startup probe have succeeded. The readiness probe does
	// not matter.
	DoneReady Done = "ready"
	// DoneHooked means that the container's postStart hook has ended, or that the container has exited.
	DoneHooked Done = "hooked"
)

// WaitCode is the exit code of the sleeper process. Real programs almost never exit with 191: by convention, it
// means "killed by signal 63" (128 + 63), and that signal is rarely used.
const WaitCode = 191

// A container that cannot be started ends with the exit code StartErrorCode. Its termination message begins with
// StartError.
const (
	StartErrorCode = 128
	StartError     = "failed to create the container: "
)

// HasRun is part of the runtime's error message when it refuses to start a container again; see [Container.Once].
const HasRun = "the container has run, and its pod does not restart it"

// NoNetwork is the runtime's error if the pod's sandbox has no address. Docker starts the sandbox again after its own
// restart, and Nomad does not connect it again (hashicorp/nomad#19962). The agent has then failed to do so, too.
const NoNetwork = "the pod has lost its network"

// LogName returns the path of a container's logs below the pod log directory, as on a kubelet:
// NAMESPACE_NAME_UID/CONTAINER.
func LogName(namespace, pod, uid, container string) string {
	return namespace + "_" + pod + "_" + uid + "/" + container
}

// ParseLogName extracts the pod's UID and the container's name from a [LogName].
func ParseLogName(name string) (uid, container string) {
	pod, container, _ := strings.Cut(name, "/")
	return pod[strings.LastIndex(pod, "_")+1:], container
}

// SubPath is a file or directory in a volume. If Exists is true, the path must already exist. If Exists is false, the
// runtime creates missing directories.
type SubPath struct {
	Path   string `json:"path"`
	Exists bool   `json:"exists,omitempty"`
}

// Volume is a volume that the containers of a pod share.
type Volume struct {
	Name string     `json:"name"`
	Kind VolumeKind `json:"kind,omitempty"`
	// Bytes is the size limit if Kind is [VolumeMemory]. If Bytes is 0, the limit is half of the client's memory.
	Bytes int64 `json:"bytes,omitempty"`
	// Group is the ID of the group that owns the volume. nil means 0 (root).
	Group    *int64 `json:"group,omitempty"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	// Follow is true for the mount propagation HostToContainer: new mounts that the host makes inside the volume also
	// appear in the container.
	Follow bool `json:"follow,omitempty"`
	// OnePod is true for the volume of a ReadWriteOncePod claim. The container waits while another pod has it.
	OnePod bool `json:"onePod,omitempty"`
}

// FileValue is the value of a variable from a file in an emptyDir volume.
type FileValue struct {
	Name string `json:"name"`
	// Marker represents the value in the container's inputs.
	Marker   string `json:"marker"`
	Volume   Volume `json:"volume"`
	Path     string `json:"path"`
	Key      string `json:"key"`
	Optional bool   `json:"optional,omitempty"`
}

// VolumeKind is the type of a volume.
type VolumeKind string

// The kinds of volumes.
const (
	// VolumeDisk is an empty directory on the client's disk.
	VolumeDisk VolumeKind = ""
	// VolumeMemory is an empty directory in memory.
	VolumeMemory VolumeKind = "memory"
	// VolumeFiles contains files of ConfigMaps, Secrets, tokens and the downward API. The agent writes them.
	VolumeFiles VolumeKind = "files"
	// VolumePersistent is a directory that the agent has created for a PersistentVolume.
	VolumePersistent VolumeKind = "persistent"
	// VolumeShared is what the agent has mounted for the pod's allocation. Its name means nothing in another one.
	VolumeShared VolumeKind = "shared"
	// VolumeImage has the files of an image, which the agent has unpacked.
	VolumeImage VolumeKind = "image"
)

// Encode returns the value of [Variable]. It escapes "$", so that Nomad finds no reference (${...}) in it.
func (c *Container) Encode() string {
	data, _ := json.Marshal(c) // the type always marshals
	return strings.ReplaceAll(string(data), "$", `\u0024`)
}

// EncodeName encodes the name of an environment variable that Nomad would reject or overwrite (see [Reserved]). The job
// uses the encoded name, and the runtime restores the original.
func EncodeName(name string) string { return namePrefix + hex.EncodeToString([]byte(name)) }

// DecodeName returns the original name of a variable. ok is false if the name is not encoded.
func DecodeName(encoded string) (name string, ok bool) {
	text, ok := strings.CutPrefix(encoded, namePrefix)
	if !ok {
		return "", false
	}
	original, err := hex.DecodeString(text)
	return string(original), err == nil
}

// Reserved reports whether the name of an environment variable is reserved for the runtime or Nomad. If a pod uses such
// a name, the job must encode it with [EncodeName].
func Reserved(name string) bool {
	switch name {
	case Variable, PullUsername, PullPassword, VisibleDevices:
		return true
	}
	return strings.HasPrefix(name, "NOMAD_") || strings.HasPrefix(name, namePrefix)
}
