package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"syscall"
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

// exec runs a command in a container or a VM and returns the exit code. If ctx ends first, exec returns at once. In
// that case, a command in a container gets the given signal.
func (a *Agent) exec(
	ctx context.Context, container string, argv []string, s streams, signal syscall.Signal,
) (code int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if m := a.vmOf(container); m != nil && s.tty {
		return m.ExecInTerminal(ctx, argv, s.in, orDiscard(s.out), s.guestSizes(ctx))
	} else if m != nil {
		return m.Exec(ctx, argv, s.in, orDiscard(s.out), orDiscard(s.errOut))
	}
	created, err := a.Docker.ExecCreate(ctx, container, client.ExecCreateOptions{
		Cmd: argv, TTY: s.tty, AttachStdin: s.in != nil, AttachStdout: true, AttachStderr: true, DetachKeys: detachKeys,
	})
	if err != nil {
		return 0, err
	}
	output := &startFilter{out: orDiscard(s.out), failed: sync.OnceValue(func() bool {
		return a.failedToStart(ctx, created.ID)
	})}
	s.out = output
	defer func() {
		if err != nil && len(output.message) == 0 {
			go a.terminate(context.WithoutCancel(ctx), container, created.ID, signal, s.tty)
		}
	}()
	engine, err := a.Docker.ExecAttach(ctx, created.ID, client.ExecAttachOptions{TTY: s.tty})
	if err != nil {
		return 0, err
	}
	go s.resize(ctx, func(size client.ContainerResizeOptions) error {
		_, err := a.Docker.ExecResize(ctx, created.ID, client.ExecResizeOptions(size))
		return err
	})
	err = s.copy(ctx, engine.HijackedResponse, true)
	if len(output.message) > 0 {
		return 0, fmt.Errorf("failed to exec in container: %s", bytes.TrimSpace(output.message))
	} else if err != nil {
		return 0, err
	}
	end, err := a.Docker.ExecInspect(ctx, created.ID, client.ExecInspectOptions{})
	if err == nil && end.Running {
		err = errors.New("the command has closed its output but is still running")
	}
	return end.ExitCode, err
}

// startFilter passes on a command's standard output. If the command cannot start, Docker writes the reason to the same
// stream. startFilter keeps that text instead.
type startFilter struct {
	out     io.Writer
	failed  func() bool
	message []byte
}

func (f *startFilter) Write(p []byte) (int, error) {
	if !f.failed() {
		return f.out.Write(p)
	}
	f.message = append(f.message, p...)
	return len(p), nil
}

// failedToStart reports whether a command has ended without ever having a process. Docker records this before it writes
// the reason, so the answer is final as soon as there is output.
func (a *Agent) failedToStart(ctx context.Context, command string) bool {
	c, err := a.Docker.ExecInspect(ctx, command, client.ExecInspectOptions{})
	return err == nil && !c.Running && c.PID == 0 && c.ExitCode != 0
}

// terminate ends a command with the given signal. It first waits until the command has started. A command with a
// terminal also gets SIGKILL after shellTimeout, because an interactive shell can ignore the first signal.
func (a *Agent) terminate(ctx context.Context, container, command string, signal syscall.Signal, tty bool) {
	pid := a.pid(ctx, command)
	if pid == 0 {
		return
	}
	// Signal the whole process group. Each command in a container is the leader of its own session and process group
	// (runc, libcontainer/nsenter/nsexec.c).
	if err := signalCommand(ctx, container, command, -pid, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
		a.Log.Warn("sending signal to command failed", "pid", pid, "error", err)
	}
	if tty && timeutil.Sleep(ctx, shellTimeout) && a.pid(ctx, command) == pid {
		_ = signalCommand(ctx, container, command, pid, syscall.SIGKILL) // fails if it has ended
	}
}

// pid returns the process ID of a command, or 0 if it has ended. It waits until the command has started.
func (a *Agent) pid(ctx context.Context, command string) int {
	for range startTries {
		c, err := a.Docker.ExecInspect(ctx, command, client.ExecInspectOptions{})
		switch {
		case err != nil || c.PID != 0 && !c.Running:
			return 0
		case c.PID != 0:
			return c.PID
		}
		timeutil.Sleep(ctx, startPause)
	}
	return 0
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
