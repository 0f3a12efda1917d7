package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// Console connects `kubectl attach` sessions to a VM's serial console. qemu accepts one connection at a time, so a new
// session disconnects the previous one.
type Console struct {
	// Socket is the path of qemu's socket.
	Socket string

	mu  sync.Mutex
	end context.CancelFunc // disconnects the current client
}

// Join connects a session to the console, and disconnects the previous session. It forwards the session's input and any
// new console output. It returns when the input ends, the VM ends, or ctx ends.
func (c *Console) Join(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	if c.end != nil {
		c.end()
	}
	c.end = cancel
	c.mu.Unlock()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", c.Socket)
	if ctx.Err() != nil {
		return nil // a newer client has replaced this one
	}
	if err != nil {
		return fmt.Errorf("connect to the VM's console: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	go func() {
		_, _ = io.Copy(conn, in) // returns when the client disconnects
		conn.Close()
	}()
	return drain(conn, out)
}

// consoleBuffer is the number of chunks of console output that are buffered for a slow `kubectl attach`.
const consoleBuffer = 256

// drain copies console output to a `kubectl attach` session. If the session reads too slowly, drain returns an error
// instead of blocking the guest's console.
func drain(conn io.ReadCloser, out io.Writer) error {
	pieces := make(chan []byte, consoleBuffer)
	written := make(chan error, 1)
	go func() {
		for p := range pieces {
			if _, err := out.Write(p); err != nil {
				conn.Close()
				written <- err
				for range pieces { // discard the rest until the loop below closes pieces
				}
				return
			}
		}
		written <- nil
	}()
	buf := make([]byte, 4096)
	for {
		n, err := conn.Read(buf)
		if n > 0 {
			select {
			case pieces <- append([]byte(nil), buf[:n]...):
			default:
				close(pieces)
				return errors.New("disconnected: the client does not read the output of the VM's console fast enough")
			}
		}
		if err != nil {
			close(pieces)
			if err := <-written; err != nil {
				return err
			}
			return nil // the VM has ended, or the client has disconnected
		}
	}
}

// exclusive locks a socket or a disk, so that only one caller uses it at a time. It waits until the lock is free or ctx
// ends. To unlock, close the returned file.
func exclusive(ctx context.Context, path string) (*os.File, error) {
	return filelock.Exclusive(ctx, path+".lock")
}
