package agent

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// runscTimeout limits the calls of runsc for one signal or connection. A sandbox could refuse to answer.
const runscTimeout = 30 * time.Second

// signalCommand sends a signal to a command in a container. target is the process or process group, as in kill(2). With
// gVisor, that is only a process of runsc, so the signal goes into the sandbox instead.
func signalCommand(ctx context.Context, container, command string, target int, signal syscall.Signal) error {
	sandbox, err := gvisor.Of(podruns.Allocation(container))
	if sandbox == nil {
		return errors.Join(err, syscall.Kill(target, signal))
	}
	ctx, cancel := context.WithTimeout(ctx, runscTimeout)
	defer cancel()
	return sandbox.Signal(ctx, command, signal)
}

// halfCloser is a connection that can end its output and continue to read.
type halfCloser interface {
	io.ReadWriteCloser
	CloseWrite() error
}

// dialSandbox connects to a port on 127.0.0.1 in gVisor's network stack.
func dialSandbox(ctx context.Context, sandbox *gvisor.Sandbox, port int) (halfCloser, error) {
	dir, err := os.MkdirTemp("/run/nomad-kubelet", "forward") // only root can enter it
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "socket")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return nil, err
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(ctx, runscTimeout)
	defer cancel()
	if err := errors.Join(l.SetDeadline(time.Now().Add(runscTimeout)), sandbox.Forward(ctx, socket, port)); err != nil {
		return nil, err
	}
	conn, err := l.Accept()
	if err != nil {
		return nil, err
	}
	return &sandboxConn{Conn: conn}, nil
}

// sandboxConn is a connection from [dialSandbox]. gVisor would drop the answer after the end of the input. So
// CloseWrite sends nothing, and the connection ends when the pod has been silent for [drainTimeout].
type sandboxConn struct {
	net.Conn
	draining atomic.Bool
}

func (c *sandboxConn) CloseWrite() error {
	c.draining.Store(true)
	return c.SetReadDeadline(time.Now().Add(drainTimeout))
}

func (c *sandboxConn) Read(p []byte) (int, error) {
	if c.draining.Load() {
		_ = c.SetReadDeadline(time.Now().Add(drainTimeout)) // Read reports a closed connection
	}
	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = io.EOF
	}
	return n, err
}
