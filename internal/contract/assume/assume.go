// Package assume lists what nomad-kubelet relies on although Nomad and Docker do not promise it: names, directories
// and error texts. All of it holds for Nomad 1.6.3. `kubectl nomad test --thorough` tries the behaviour that depends on
// it.
//
// nomad-kubelet also relies on this behaviour:
//   - PrestartTasks: Nomad starts all prestart tasks of a group together, and the main tasks after they have succeeded.
//   - PullRetry: Nomad retries a start after a failed pull.
//   - LocalImage: Nomad does not pull an image that Docker has, unless its tag is "latest".
//   - ImageCollection: Nomad collects such an image like one that it has pulled.
//   - DeleteBeforeDie: Docker calls `runc delete` before it sends the event "die".
//   - SandboxRestart: Docker starts a pause container again after its own restart.
//   - SandboxReboot: Nomad keeps a pause container after a reboot, or connects a new one.
//   - RestartAll: After a restart of all tasks, Nomad runs the finished prestart tasks again.
//   - PowerButton: To stop a VM, Nomad sends system_powerdown to the socket qm.sock in the task's directory, as text or
//     with QMP.
//   - DriverArguments: The arguments that the qemu driver adds differ between versions only in its monitor, the name of
//     its drive, and the CPU model with KVM.
//   - NetworkCheck: If Nomad runs CNI's CHECK at its start, it passes the SandboxKey of the pause container, or the path
//     in [NetworkNamespaces]. host-local accepts each file with the content of a lease, whatever its name is.
//   - NetworkNone: With network_mode none, Nomad starts no pause container, and applies the task's host name and the
//     group's name servers. Docker leaves the devices of a namespace alone that the container has joined instead.
//   - DryRunCounts: A dry run checks the constraints of a task after those of the job and after the driver. It counts the
//     excluded clients by "ATTRIBUTE OPERATOR VALUE".
//   - CollectionReports: A client refuses to delete an allocation that has not ended. If it deletes one that ended before
//     its restart, it reports it again.
package assume

import (
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ContainerName returns the Docker name of a task's container.
func ContainerName(allocation, task string) string { return task + "-" + allocation }

// SplitContainerName is the reverse of [ContainerName].
func SplitContainerName(name string) (allocation, task string) {
	const idLength = 36
	at := max(0, len(name)-idLength)
	return name[at:], strings.TrimSuffix(name[:at], "-")
}

// SandboxName returns the Docker name of the pause container that holds the network namespace of an allocation.
func SandboxName(allocation string) string { return "nomad_init_" + allocation }

// NetworkNamespaces is the directory with the network namespaces of allocations without containers, named by their IDs.
const NetworkNamespaces = "/var/run/netns"

// NetworkHook is an argument of the prestart hook with which Docker before 28 sets up the network of a container.
const NetworkHook = "libnetwork-setkey"

// NetworkSysctls are what Docker sets for a container with a network namespace of its own.
var NetworkSysctls = map[string]string{
	"net.ipv4.ping_group_range": "0 2147483647", "net.ipv4.ip_unprivileged_port_start": "0",
}

// CNICache is where Nomad's CNI library keeps the configuration, the ports and the result for each allocation's ID.
const CNICache = "/var/lib/cni"

// BridgeNetwork is the CNI name of Nomad's bridge. Nomad opens it in the filter chain BridgeChain, for each new
// allocation.
const BridgeNetwork, BridgeChain = "nomad", "NOMAD-ADMIN"

// The directories that Nomad mounts into each container. Their sources are ALLOCATION/alloc, ALLOCATION/TASK/local and
// ALLOCATION/TASK/secrets in the client's alloc_dir. A further mount of Nomad below them has its source in ALLOCATION.
const (
	AllocMount   = "/alloc"
	LocalMount   = "/local"
	SecretsMount = "/secrets"
)

// CSIVolumeAt returns the ID of a CSI volume if Nomad mounts it at a path for an allocation. Such a path is
// STATE_DIR/csi/TYPE/PLUGIN/per-alloc/ALLOCATION/VOLUME/MODE.
func CSIVolumeAt(path, allocation string) (id string, ok bool) {
	plugin, rest, ok := strings.Cut(path, "/per-alloc/"+allocation+"/")
	return filepath.Dir(rest), ok && strings.Contains(plugin, "/csi/")
}

// ContainerConfig returns the path of the file in which Docker describes a container.
func ContainerConfig(dataRoot, id string) string {
	return filepath.Join(dataRoot, "containers", id, "config.v2.json")
}

// HostConfig returns the path of the file with a container's settings for this machine, such as its runtime.
func HostConfig(dataRoot, id string) string {
	return filepath.Join(dataRoot, "containers", id, "hostconfig.json")
}

// LocalLog returns the path of a container's file of the log driver "local". Package dockerlog has its format. Docker
// creates it before it calls the runtime.
func LocalLog(dataRoot, id string) string {
	return filepath.Join(dataRoot, "containers", id, "local-logs", "container.log")
}

// LogSuffix follows the container's ID in the name of its file of the log driver "json-file", which is next to its
// [ContainerConfig].
const LogSuffix = "-json.log"

// OutputDelay is how long after the end of a task its last output can reach Nomad's files. Nomad buffers it.
const OutputDelay = 300 * time.Millisecond

// HookFailed is the type of a task event. Nomad's API has no constant for it.
const HookFailed = "Task hook failed"

// The keys in the details of a Terminated event.
const (
	DetailExitCode    = "exit_code"
	DetailExitMessage = "exit_message"
	DetailOOMKilled   = "oom_killed"
)

// Phrases are the alternative words by which a message is recognized.
type Phrases []string

// In reports whether a message has one of the phrases, in any case.
func (p Phrases) In(message string) bool {
	message = strings.ToLower(message)
	return slices.ContainsFunc(p, func(phrase string) bool { return strings.Contains(message, phrase) })
}

// Messages in the events of a task. DockerAnswered and NoDocker also have the words of Docker's own client library,
// which later versions of Nomad use.
var (
	Pulling           = Phrases{"downloading image"}
	PullFailed        = Phrases{"failed to pull", "failed to download image", "pull access denied"}
	InvalidConfig     = Phrases{"failed to parse config"}
	CreateFailed      = Phrases{"failed to create container"}
	StartFailed       = Phrases{"failed to start container"}
	DockerAnswered    = Phrases{"api error", "error response from daemon"}
	NoDocker          = Phrases{"cannot connect to docker endpoint", "dial unix", "connect to the docker daemon"}
	NoCSIMount        = Phrases{"no csi mount point"}
	SandboxEnded      = Phrases{"cannot join network"}
	NetworkHookFailed = Phrases{`pre-run hook "network" failed`}
)

// Other messages.
var (
	// InvalidJob is in the answer with the status 500 to the registration of an invalid job.
	InvalidJob = Phrases{"error occurred:", "errors occurred:"}
	// NotRunning is in the error of Nomad or Docker for a signal to a container that has ended.
	NotRunning = Phrases{"task not running", "container not running", "is not running"}
	// HiddenAllocation is in the error for an allocation in a namespace that the token cannot read. It is not in
	// that for an allocation that does not exist.
	HiddenAllocation = Phrases{"unknown allocation"}
	// Lost is in the DesiredDescription of an allocation that Nomad has given up.
	Lost = Phrases{"is lost"}
	// Migrated is in the DesiredDescription of an allocation after a drain or `nomad alloc stop`.
	Migrated = Phrases{"migrated"}
	// CSIClaimed is in the reason why a job is not placed while another allocation has its CSI volume.
	CSIClaimed = Phrases{"available writer claims"}
)

// The keys of DimensionExhausted. A dry run counts a client only for the first of them that applies.
const ShortOfCPU, ShortOfMemory, ShortOfDisk = "cpu", "memory", "disk"

// CNILeases is the default dataDir of the plugin host-local. Each network has a directory there, with the file "lock"
// and a file for each address. That file has the ID of the allocation, CRLF, and the name of the device.
const CNILeases = CNICache + "/networks"

// RestoreFailed is the type of the event for a task whose process a starting client cannot find. No exit follows.
const RestoreFailed = "Failed Restoring Task"
