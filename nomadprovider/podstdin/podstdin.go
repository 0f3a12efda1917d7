// Package podstdin implements stdinOnce: a container gets a standard input that ends when the first attached session
// disconnects. The Docker engine has an option for that, but Nomad cannot set it.
//
// The standard input is a pipe, and a separate relay process holds the write end. If the agent held the write end, a
// restart of the agent would end the input.
package podstdin

import (
	"net"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/stdinrelay"
)

// Command is the subcommand that runs [Relay]. [Begin] starts the current executable with this subcommand.
const Command = stdinrelay.Command

// Dial connects to the standard input of the container with the given Docker ID. It fails if the container does not use
// stdinOnce, or if another session has already connected.
func Dial(container string) (net.Conn, error) { return net.Dial("unix", stdinrelay.Socket(container)) }

// Begin starts the process that relays the input, and returns the file that becomes the container's standard input.
func Begin(container string) (*os.File, error) { return stdinrelay.Begin(container) }

// Relay accepts one connection, and copies its data to the container's standard input. It returns when the connection
// closes. If the container ends, Relay returns or calls [os.Exit].
func Relay() error { return stdinrelay.Relay() }
