// Package podstdin implements stdinOnce: a container gets a standard input that ends when the first attached session
// disconnects. The Docker engine has an option for that, but Nomad cannot set it.
//
// The standard input is a pipe, and a separate relay process holds the write end. If the agent held the write end, a
// restart of the agent would end the input.
package podstdin

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// dir contains the sockets for attaching to the standard input of containers. Each socket accepts one connection, and
// is then deleted.
const dir = "/run/nomad-kubelet/stdin"

// Command is the subcommand that runs [Relay]. [Begin] starts the current executable with this subcommand.
const Command = "relay-stdin"

// Dial connects to the standard input of the container with the given Docker ID. It fails if the container does not use
// stdinOnce, or if another session has already connected.
func Dial(container string) (net.Conn, error) { return net.Dial("unix", filepath.Join(dir, container)) }

// Begin starts the process that relays the input, and returns the file that becomes the container's standard input.
func Begin(container string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: filepath.Join(dir, container)})
	if err != nil {
		return nil, err
	}
	defer l.Close()
	l.SetUnlinkOnClose(false)
	socket, err := l.File()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	in, out, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer out.Close()
	relay := exec.Command("/proc/self/exe", Command)
	relay.ExtraFiles = []*os.File{socket, out}
	relay.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := relay.Start(); err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return in, nil
}

// Relay accepts one connection, and copies its data to the container's standard input. It returns when the connection
// closes. If the container ends, Relay calls [os.Exit].
func Relay() error {
	l, err := net.FileListener(os.NewFile(3, "socket"))
	if err != nil {
		return err
	}
	path, out := l.Addr().String(), os.NewFile(4, "input")
	go func() {
		for {
			// Wait until the container exits. Descriptor 4 is the pipe to the container's standard input. Poll returns
			// when this pipe has no reader left.
			if n, err := unix.Poll([]unix.PollFd{{Fd: 4}}, -1); n > 0 || err != nil && !errors.Is(err, unix.EINTR) {
				_ = os.Remove(path) // already removed if a client has connected
				os.Exit(0)
			}
		}
	}()
	conn, err := l.Accept()
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	_, err = io.Copy(out, conn)
	return err
}
