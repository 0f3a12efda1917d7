package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

const (
	// startPause is the polling interval while a command has not started yet.
	startPause = 50 * time.Millisecond
	// startTries is the maximum number of polls for the start of a command.
	startTries = 200
	// shellTimeout is how long a shell may keep running after kubectl has disconnected. The agent then kills it.
	shellTimeout = time.Second
	// detachKeys is the key sequence that detaches a session from a Docker container. We choose one that nobody types,
	// because with the default sequence, Docker would intercept Ctrl-P.
	detachKeys = "ctrl-^,ctrl-^,ctrl-^,ctrl-^,ctrl-^,ctrl-^,ctrl-^,ctrl-^"
)

// streams are the standard streams of a process in a container. Each may be nil.
type streams struct {
	in          io.Reader
	out, errOut io.Writer
	// tty is true for a process with a terminal. Such a process has a single output stream.
	tty   bool
	sizes <-chan remotecommand.TerminalSize
}

// copy connects the streams to the Docker engine, and blocks until the engine's output ends. If endInput is true, an
// EOF on s.in is passed on to the engine.
func (s *streams) copy(ctx context.Context, engine client.HijackedResponse, endInput bool) error {
	defer engine.Close()
	defer context.AfterFunc(ctx, engine.Close)()
	if s.in != nil {
		go func() {
			if _, err := io.Copy(engine.Conn, s.in); err == nil && endInput {
				_ = engine.CloseWrite() // fails if the process has ended
			}
		}()
	}
	var err error
	if out := orDiscard(s.out); s.tty {
		_, err = io.Copy(out, engine.Reader)
	} else {
		_, err = stdcopy.StdCopy(out, orDiscard(s.errOut), engine.Reader)
	}
	return errors.Join(ctx.Err(), err)
}

func orDiscard(w io.Writer) io.Writer {
	if w == nil {
		return io.Discard
	}
	return w
}

// resize forwards size changes of the user's terminal until ctx ends. It retries, because the process might still be
// starting.
func (s *streams) resize(ctx context.Context, set func(client.ContainerResizeOptions) error) {
	for {
		select {
		case <-ctx.Done():
			return
		case size, ok := <-s.sizes:
			if !ok {
				return
			}
			if size.Width == 0 || size.Height == 0 {
				continue // some clients send a zero size at the end of the session
			}
			for range startTries {
				if set(client.ContainerResizeOptions{Width: uint(size.Width), Height: uint(size.Height)}) == nil ||
					!timeutil.Sleep(ctx, startPause) {
					break
				}
			}
		}
	}
}

// guestSizes returns the size changes of the user's terminal for a VM, until ctx ends.
func (s *streams) guestSizes(ctx context.Context) <-chan guestapi.Size {
	sizes := make(chan guestapi.Size)
	go s.resize(ctx, func(size client.ContainerResizeOptions) error {
		select {
		case sizes <- guestapi.Size{Width: uint16(size.Width), Height: uint16(size.Height)}:
		case <-ctx.Done():
		}
		return nil
	})
	return sizes
}

// readRequest decodes the JSON body of a request. It must read the whole body: only then does net/http cancel the
// request's context when the connection closes.
func readRequest(r *http.Request, into any) error {
	data, err := io.ReadAll(r.Body)
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	return nil
}

// limitedBuffer keeps the first bytes of the output and discards the rest.
type limitedBuffer struct {
	data []byte
	left int // in bytes
}

func (h *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), h.left)
	h.left -= n
	h.data = append(h.data, p[:n]...)
	return len(p), nil
}
