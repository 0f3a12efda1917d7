// Package keeperapi is how the runtime, its stand-ins and the agent reach the keeper of a pod's kernel.
//
// A keeper outlives upgrades. So never change the meaning of a field or of an operation. To add one, raise [Version],
// and use it only if [Reply.Version] has it.
//
// The runtime imports this package, so it must not import net.
package keeperapi

import (
	"encoding/json"
	"errors"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// Version is the version of the protocol that this build has.
const Version = 1

// An Op is what a [Request] asks for. Each connection begins with one.
type Op string

const (
	// OpCreate prepares a container. Its file is a detached tree of mounts with [ContainerFile]. After the reply, the
	// connection belongs to the container's stand-in.
	OpCreate Op = "create"
	// OpExec is the same for a command. Its file has the process of an OCI specification.
	OpExec Op = "exec"
	// OpStarted waits until the process has started, and returns why it has not.
	OpStarted Op = "started"
	// OpRemove waits until the kernel has nothing left of a container whose stand-in has ended.
	OpRemove Op = "remove"
	// OpUsage measures a container.
	OpUsage Op = "usage"
	// OpDial connects to a port on the kernel's localhost. The reply has the socket.
	OpDial Op = "dial"
)

// A stand-in can send only these. The end of its connection kills its process.
const (
	// OpRun starts the process with three standard streams. The reply comes at its end.
	OpRun Op = "run"
	// OpSignal has no reply.
	OpSignal Op = "signal"
)

// A Request is one message.
type Request struct {
	Op Op `json:"op"`
	// ID is Docker's ID of the container, or any unique name for a command.
	ID string `json:"id,omitempty"`
	// Container is where a command runs.
	Container string `json:"container,omitempty"`
	Signal    int    `json:"signal,omitempty"`
	Port      int    `json:"port,omitempty"`
}

// A Reply is one message.
type Reply struct {
	Version int    `json:"version"`
	Error   string `json:"error,omitempty"`
	// Booting is true if OpCreate has done nothing, because the kernel is not ready yet.
	Booting bool `json:"booting,omitempty"`
	// Ended is true if the process of OpStarted has ended before its program was seen to run.
	Ended bool `json:"ended,omitempty"`
	// Code is the exit code for OpRun.
	Code int `json:"code,omitempty"`
	// OOMKilled and Empty are for OpRemove. Empty is true if the kernel has no other container.
	OOMKilled bool            `json:"oomKilled,omitempty"`
	Empty     bool            `json:"empty,omitempty"`
	Usage     podkernel.Usage `json:"usage,omitzero"`
	// NoHalfClose is true if the socket of OpDial loses the answer after the end of its input, as with an earlier keeper.
	NoHalfClose bool `json:"noHalfClose,omitempty"`
}

// The entries of the tree for [OpCreate], beside the sources of the mounts.
const (
	ContainerFile = "container.json"
	RootDir       = "root"
)

// Container is the content of [ContainerFile].
type Container struct {
	// Spec is the OCI specification. The source of each bind mount is a name in the tree.
	Spec json.RawMessage `json:"spec"`
	// Sources says more about some of these names.
	Sources map[string]Source `json:"sources,omitempty"`
	Rights  podkernel.Rights  `json:"rights,omitzero"`
	// Ephemeral is true for a container that the pod does not wait for.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// Target is Docker's ID of the container whose PID namespace this one joins, or empty.
	Target string `json:"target,omitempty"`
}

// Source is the source of a mount that other containers can have, too.
type Source struct {
	podkernel.Share
	// SubPath is the part of it that the container gets, or empty.
	SubPath string `json:"subPath,omitempty"`
}

// maxMessage is the size of the longest message.
const maxMessage = 16 << 10

// Conn is a connection to or from a keeper.
type Conn struct{ fdsock.Socket }

// Put sends a [Request] or a [Reply].
func (c Conn) Put(message any, files ...*os.File) error {
	data, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return c.Send(data, files...)
}

// Get receives one.
func (c Conn) Get(message any) ([]*os.File, error) {
	data, files, err := c.Receive(make([]byte, maxMessage))
	if err != nil {
		return nil, err
	}
	return files, json.Unmarshal(data, message)
}

// Err returns the error of the request, or nil.
func (r Reply) Err() error {
	if r.Error == "" {
		return nil
	}
	return errors.New(r.Error)
}
