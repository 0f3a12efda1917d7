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

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
)

// sandboxWorkload is a container in the sandbox of an earlier release. The client sees neither its processes nor its
// network stack.
type sandboxWorkload struct {
	containerWorkload
	sandbox *gvisor.Sandbox
	// unreadable says why sandbox is nil. All that Docker does still works then, such as a stop.
	unreadable error
}

// SignalCommand implements [dockerWorkload]. target is only a process of runsc, so the signal goes into the sandbox.
func (w sandboxWorkload) SignalCommand(ctx context.Context, command string, target int, signal syscall.Signal) error {
	if w.unreadable != nil {
		return errors.Join(w.unreadable, syscall.Kill(target, signal))
	}
	ctx, cancel := context.WithTimeout(ctx, gvisor.Timeout)
	defer cancel()
	return w.sandbox.Signal(ctx, command, signal)
}

// Dial implements [workload]. It connects to 127.0.0.1 in gVisor's network stack.
func (w sandboxWorkload) Dial(ctx context.Context, _ *netdial.Namespace, port int) (halfCloser, error) {
	if w.unreadable != nil {
		return nil, w.unreadable
	}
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
	ctx, cancel := context.WithTimeout(ctx, gvisor.Timeout)
	defer cancel()
	if err := errors.Join(l.SetDeadline(time.Now().Add(gvisor.Timeout)), w.sandbox.Forward(ctx, socket, port)); err != nil {
		return nil, err
	}
	conn, err := l.Accept()
	if err != nil {
		return nil, err
	}
	return &sandboxConn{Conn: conn}, nil
}

// sandboxConn is a connection from [sandboxWorkload.Dial]. gVisor would drop the answer after the end of the input.
// So CloseWrite sends nothing, and the connection ends when the pod has been silent for [drainTimeout].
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
