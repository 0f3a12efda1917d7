package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// Exec implements [workload].
func (w containerWorkload) Exec(ctx context.Context, argv []string, s streams, signal syscall.Signal) (code int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	created, err := w.agent.Docker.ExecCreate(ctx, w.name, client.ExecCreateOptions{
		Cmd: argv, TTY: s.tty, AttachStdin: s.in != nil, AttachStdout: true, AttachStderr: true, DetachKeys: detachKeys,
	})
	if err != nil {
		return 0, err
	}
	output := &startFilter{out: orDiscard(s.out), failed: sync.OnceValue(func() bool {
		return w.failedToStart(ctx, created.ID)
	})}
	s.out = output
	defer func() {
		if err != nil && len(output.message) == 0 {
			go w.terminate(context.WithoutCancel(ctx), created.ID, signal, s.tty)
		}
	}()
	engine, err := w.agent.Docker.ExecAttach(ctx, created.ID, client.ExecAttachOptions{TTY: s.tty})
	if err != nil {
		return 0, err
	}
	go s.resize(ctx, func(size client.ContainerResizeOptions) error {
		_, err := w.agent.Docker.ExecResize(ctx, created.ID, client.ExecResizeOptions(size))
		return err
	})
	err = s.copy(ctx, engine.HijackedResponse, true)
	if len(output.message) > 0 {
		return 0, fmt.Errorf("failed to exec in container: %s", bytes.TrimSpace(output.message))
	} else if err != nil {
		return 0, err
	}
	end, err := w.agent.Docker.ExecInspect(ctx, created.ID, client.ExecInspectOptions{})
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
func (w containerWorkload) failedToStart(ctx context.Context, command string) bool {
	c, err := w.agent.Docker.ExecInspect(ctx, command, client.ExecInspectOptions{})
	return err == nil && !c.Running && c.PID == 0 && c.ExitCode != 0
}

// terminate ends a command with the given signal. It first waits until the command has started. A command with a
// terminal also gets SIGKILL after shellTimeout, because an interactive shell can ignore the first signal.
func (w containerWorkload) terminate(ctx context.Context, command string, signal syscall.Signal, tty bool) {
	pid := w.pid(ctx, command)
	if pid == 0 {
		return
	}
	now := w.agent.inDocker(podruns.Allocation(w.name), w.name) // the command may have waited for a new sandbox
	// Signal the whole process group. Each command in a container is the leader of its own session and process group
	// (runc, libcontainer/nsenter/nsexec.c).
	if err := now.SignalCommand(ctx, command, -pid, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
		w.agent.Log.Warn("sending signal to command failed", "pid", pid, "error", err)
	}
	if tty && timeutil.Sleep(ctx, shellTimeout) && w.pid(ctx, command) == pid {
		_ = now.SignalCommand(ctx, command, pid, syscall.SIGKILL) // fails if it has ended
	}
}

// pid returns the process ID of a command, or 0 if it has ended. It waits until the command has started.
func (w containerWorkload) pid(ctx context.Context, command string) int {
	for range startTries {
		c, err := w.agent.Docker.ExecInspect(ctx, command, client.ExecInspectOptions{})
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

// SignalCommand implements [dockerWorkload].
func (containerWorkload) SignalCommand(_ context.Context, _ string, target int, signal syscall.Signal) error {
	return syscall.Kill(target, signal)
}
