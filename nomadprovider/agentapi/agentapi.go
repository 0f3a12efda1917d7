// Package agentapi defines the API between nomad-kubelet and the agents on Nomad clients.
//
// The API uses HTTP, tunneled through Nomad's exec API. So an agent needs no port, address or certificate. The yamux
// library lets many HTTP connections share one tunnel.
package agentapi

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/yamux"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
)

// Protocol is the version of this API in the first release; see also [InputsProtocol]. The metadata of each Nomad
// client has the version of its agent. Pods run only on clients whose agent is new enough.
const Protocol = 3

// The Nomad job that runs the agents. It has one task.
const (
	Namespace = "nomad-kubelet"
	Job       = "nomad-kubelet-agent"
	Task      = "agent"
)

// Command is the command that nomad-kubelet runs in the agent's task through Nomad's exec API. The command connects
// its standard input and output to the agent's socket.
var Command = []string{"/bin/sh", "-c", `exec "$NOMAD_TASK_DIR/` + Program + `" pipe`}

// Program is the name of a symbolic link to the agent's executable. The link is in the directory of the agent's task.
const Program = "agent"

// Socket returns the path of the Unix socket on which the agent of the current Nomad task listens.
func Socket() string {
	return filepath.Join("/run/nomad-kubelet", os.Getenv("NOMAD_ALLOC_ID")+".sock")
}

// HostAddress is the environment variable with the client's IP address. The agent's job sets it.
const HostAddress = "HOST_ADDRESS"

// URL paths of the agent's HTTP API.
const (
	VersionPath = "/version" // GET a [Version]
	LogsPath    = "/logs"    // POST a [LogRequest]; returns the log as text
	VolumesPath = "/volumes" // PUT the files of a pod's volumes, and a VM's disks: one [Entry] per line
	StoragePath = "/storage" // PUT or DELETE a PersistentVolume
	UsagePath   = "/usage"   // POST a list of [UsageTarget]; returns [Usages]
	DonePath    = "/done"    // POST marks a container as done, so that others no longer wait for it
	StopPath    = "/stop"    // POST stops the containers of a pod in order
	ErrorsPath  = "/errors"  // GET the last part of the standard error of a VM's qemu
	KillPath    = "/cut"     // POST kills a VM

	// A GET request to RunsPath returns a stream with one [Change] per line. The stream first lists all containers. An
	// empty line ends that list. After the empty line, the agent sends each change as it happens.
	RunsPath = "/runs"

	DeadlinePath = "/deadline" // PUT the podruns.Deadline of a pod; since protocol 3
	DisksPath    = "/disks"    // GET the [Disks]; older agents answer 404

	// ClaimsPath takes a POST of a [ClaimsRequest]. It returns a [ClaimUsage] for each directory that is on the device.
	// An older agent answers with 404.
	ClaimsPath = "/disks/claims"
	// RemoveImagesPath takes a POST of a [FileSystem]. The agent deletes the unused images that it has fetched to it,
	// and returns their number. An older agent answers with 404.
	RemoveImagesPath = "/disks/remove-images"

	// ExitPath takes a PUT of an [ExitCode] that the agent has missed. An older agent answers with 404.
	ExitPath = "/exit"
	// StrayPath takes a POST that kills a container, whatever Docker knows of it. An older agent answers with 404.
	StrayPath = "/stray"

	// DialPath takes a POST of a dialback.Offer. The agent then also serves this API on a direct connection.
	DialPath = "/dial"

	// Paths for the kubelet API requests that nomad-kubelet forwards to the agent. nomad-kubelet adds query parameters
	// that identify the container or pod.
	ExecPath        = "/exec"
	AttachPath      = "/attach"
	PortForwardPath = "/portForward"
)

// StatusNoImage is the HTTP status of a [VolumesPath] request if the agent cannot fetch the VM's disk image.
const StatusNoImage = http.StatusFailedDependency

// ContainerParam is the query parameter with the [ContainerName] of a container or a VM.
const ContainerParam = "dockerName"

// ContainersParam is "true" if a request to [DisksPath] also asks for the usage of all containers. That precedes an
// eviction, so the agent first deletes the logs whose allocation is gone.
const ContainersParam = "containers"

// VolumeParam is the query parameter with the name of a PersistentVolume.
const VolumeParam = "volume"

// Query parameters of requests about a pod.
const (
	AllocationParam = "allocation"
	// HostParam is "true" for a pod that uses the host network.
	HostParam = "host"
	// NameParam is the pod's name, for error messages.
	NameParam = "name"
	// UIDParam is the pod's UID, for error messages.
	UIDParam = "uid"
	// DeadlineParam is the time by which the containers must have ended, in milliseconds since 1970. Agents
	// prefer podtime.Left.
	DeadlineParam = "deadline"
	// SuspendParam tells [StopPath] with "true" or "false" how a VM ends. Older agents ignore it.
	SuspendParam = "suspend"
	// StartsOnlyParam is "true" if [StopPath] must leave running containers alone. Older agents ignore it.
	StartsOnlyParam = "startsOnly"
)

// Version describes an agent.
type Version struct {
	Protocol int    `json:"protocol"`
	Version  string `json:"version"`
	// Key is the public key for [DialPath]. It is empty for an agent without that path.
	Key dialback.Key `json:"key,omitempty"`
}

// ExitCode is the exit code of one run of a container.
type ExitCode struct {
	// Container is the [ContainerName], and ID is the Docker ID of the run.
	Container string `json:"container"`
	ID        string `json:"id"`
	Code      int32  `json:"code"`
}

// LogRequest asks for the log of a container. Each start of the container has a separate log.
type LogRequest struct {
	// Name is the name of the container's log, from runtimespec.LogName.
	Name string `json:"name"`
	// Previous selects the log from before the container's latest restart.
	Previous bool `json:"previous,omitempty"`
	// Options selects the part of the log and its format. The agent ignores Options.Container and Options.Previous.
	Options corev1.PodLogOptions `json:"options"`
}

// SessionConfig returns the yamux settings, which are the same on both sides.
func SessionConfig() *yamux.Config {
	c := yamux.DefaultConfig()
	// Use keep-alives, because Nomad does not tell the agent that nomad-kubelet has disconnected. The agent detects the
	// disconnect within the sum of these two durations.
	c.KeepAliveInterval, c.ConnectionWriteTimeout = 10*time.Second, 10*time.Second
	c.MaxStreamWindowSize = 4 << 20 // in bytes; a smaller window would lower the throughput of a stream
	c.LogOutput = io.Discard
	return c
}

// Accept starts the agent's side of a session.
func Accept(conn net.Conn) (*yamux.Session, error) {
	c := SessionConfig()
	// A direct connection has TCP's keep-alives, which do not wake nomad-kubelet.
	c.EnableKeepAlive = conn.LocalAddr().Network() != "tcp"
	return yamux.Server(conn, c)
}
