// Package stdinrelay is the runtime's half of package podstdin. It uses system calls for its sockets, because the
// runtime must not import net (see cmd/nomad-kubelet-runtime).
package stdinrelay

import (
	"errors"
	"fmt"
	"io"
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

// The file descriptors that [Begin] passes to [Relay].
const (
	socketFD = 3
	inputFD  = 4
)

// Socket returns the path of the socket for the container with the given Docker ID.
func Socket(container string) string { return filepath.Join(dir, container) }

// Begin starts the process that relays the input, and returns the file that becomes the container's standard input.
func Begin(container string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	socket, err := listen(Socket(container))
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", Socket(container), err)
	}
	defer socket.Close()
	in, out, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer out.Close()
	relay := exec.Command("/proc/self/exe", Command)
	relay.ExtraFiles = []*os.File{socket, out}
	relay.Dir, relay.Env = "/", []string{"GOMAXPROCS=1"}
	relay.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWIPC}
	if err := relay.Start(); err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return in, nil
}

func listen(path string) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err = unix.Bind(fd, &unix.SockaddrUnix{Name: path}); err == nil {
		err = unix.Listen(fd, unix.SOMAXCONN)
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), path), nil
}

// Relay accepts one connection, and copies its data to the container's standard input. It returns when the connection
// closes, or when the container ends before a session connects. If the container ends later, Relay calls [os.Exit].
func Relay() error {
	name, err := unix.Getsockname(socketFD)
	if err != nil {
		return err
	}
	address, ok := name.(*unix.SockaddrUnix)
	if !ok {
		return errors.New("the relay has no Unix socket")
	}
	// Poll always reports that the pipe has no reader left, which means that the container has ended.
	ended := unix.PollFd{Fd: inputFD}
	events := []unix.PollFd{ended, {Fd: socketFD, Events: unix.POLLIN}}
	if err := errors.Join(poll(events), os.Remove(address.Name)); err != nil || events[0].Revents != 0 {
		return err
	}
	if err := dropPrivileges(); err != nil { // only root could remove the socket
		return err
	}
	conn, _, err := unix.Accept(socketFD)
	if err != nil {
		return err
	}
	go func() {
		_ = poll([]unix.PollFd{ended}) // after an error, exiting is also the only choice
		os.Exit(0)
	}()
	_, err = io.Copy(os.NewFile(inputFD, "input"), os.NewFile(uintptr(conn), "session"))
	return err
}

// poll waits for an event on one of the files.
func poll(files []unix.PollFd) error {
	for {
		if _, err := unix.Poll(files, -1); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
