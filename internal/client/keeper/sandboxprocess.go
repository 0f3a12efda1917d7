package keeper

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ocilog"
)

// sandboxProcess is a call of runsc that lasts as long as a process in gVisor, and has its exit code.
type sandboxProcess struct {
	*process
	sandbox *sandbox
	runsc   *exec.Cmd
	// terminal is set for a container that has one. A command gets that of its stand-in.
	terminal *terminal
}

// file returns the path of a temporary file.
func (p *sandboxProcess) file(suffix string) string { return "/tmp/" + p.id + suffix }

func (p *sandboxProcess) removeFiles() {
	for _, suffix := range []string{".log", ".json", ".tty", gvisor.CommandSuffix} {
		_ = os.Remove(p.file(suffix)) // no process has all of them
	}
}

// start gives the stand-in's streams to gVisor, so the keeper copies nothing. runsc, or the container's hook, writes to
// its descriptor 3 when the process has started.
func (s *sandbox) start(own *process, stdio [3]*os.File) (_ running, err error) {
	p := &sandboxProcess{process: own, sandbox: s}
	defer func() {
		if p.terminal == nil {
			closeAll(stdio[:]...)
		}
		if err != nil {
			p.removeFiles()
		}
	}()
	args := []string{"run", "--bundle", p.in.dir()}
	var console fdsock.Socket
	if p.isCommand() {
		args = []string{"exec", "--process", p.file(".json"), "--internal-pid-file", "/proc/self/fd/3"}
		err = writeJSON(p.file(".json"), p.spec)
	} else if p.spec.Terminal {
		args = append(args, "--console-socket", p.file(".tty"))
		console, err = fdsock.Listen(p.file(".tty"), unix.SOCK_STREAM)
	}
	started, sign, pipeErr := os.Pipe()
	defer closeAll(console.File, started)
	p.runsc = s.runsc(p.file(".log"), slices.Concat(runscFlags(p.in.Rights), args, []string{p.in.id})...)
	p.runsc.Stdin, p.runsc.Stdout, p.runsc.Stderr, p.runsc.ExtraFiles = stdio[0], stdio[1], stdio[2], []*os.File{sign}
	if p.isCommand() {
		s.callers.adopt(p.runsc)
	}
	if err = errors.Join(err, pipeErr, s.first.ping()); err == nil {
		err = p.runsc.Start()
	}
	if sign.Close(); err != nil {
		return nil, err
	}
	pid := make([]byte, 16)
	n, _ := started.Read(pid) // nothing comes if runsc has failed
	if n == 0 {
		_ = p.runsc.Wait() // the log has the reason
		return nil, ocilog.Explain(p.file(".log"), errors.New("runsc has ended: "+p.runsc.ProcessState.String()))
	}
	if err := os.WriteFile(p.file(gvisor.CommandSuffix), pid[:n], 0o600); err != nil {
		lose(err) // nothing could end the process
	}
	if console.File != nil {
		p.joinTerminal(console, stdio)
	}
	return p, nil
}

func (p *sandboxProcess) joinTerminal(console fdsock.Socket, stdio [3]*os.File) {
	master, err := console.AcceptTerminal()
	if err == nil {
		// No process of the client has the terminal, so it sends no signals. runsc passes its own to the foreground.
		p.terminal, err = relayTerminal(stdio, master, func(s unix.Signal) { _ = p.runsc.Process.Signal(s) })
	}
	if err != nil {
		p.signal(unix.SIGKILL)
	}
}

// confirmed lets the first container watch the program, because runsc reports an exit only after its cleanup.
func (p *sandboxProcess) confirmed() bool {
	if p.isCommand() {
		return true
	}
	var pids []int
	out, err := p.sandbox.call("ps", "--format", "json", p.id)
	if cmp.Or(err, json.Unmarshal(out, &pids)) != nil || len(pids) == 0 {
		go p.signal(unix.SIGKILL) // it has ended, unless the call has failed for another reason
		return false
	}
	conn, err := p.sandbox.first.open(standin.Await, slices.Min(pids), bootLimit) // the runtime's limit is shorter
	closeAll(conn)
	return err == nil
}

// signal ignores errors, because the process can have ended.
func (p *sandboxProcess) signal(s unix.Signal) {
	switch {
	case p.terminal != nil && s == unix.SIGWINCH:
		p.terminal.resize()
	case !p.isCommand():
		_, _ = p.sandbox.call("kill", p.id, strconv.Itoa(int(s)))
	case p.spec.Terminal && s != unix.SIGKILL:
		_ = p.runsc.Process.Signal(s)
	case p.sandbox.first.ping() == nil:
		ctx, cancel := context.WithTimeout(context.Background(), gvisor.Timeout)
		defer cancel()
		_ = p.sandbox.container(p.in.id).Signal(ctx, p.id, s)
	}
}

func (p *sandboxProcess) wait() int {
	defer p.removeFiles()
	_ = p.runsc.Wait() // the state has the result
	status := p.runsc.ProcessState.Sys().(syscall.WaitStatus)
	failed := status.Signaled() || status.ExitStatus() == runscFailure && ocilog.LastError(p.file(".log")) != ""
	if failed && !p.isCommand() {
		// gVisor has ended, or the container runs on without a witness.
		lose(ocilog.Explain(p.file(".log"), errors.New("runsc has ended: "+p.runsc.ProcessState.String())))
	}
	if p.terminal != nil {
		p.terminal.finish()
	}
	if failed {
		return 128 + int(unix.SIGKILL)
	}
	return status.ExitStatus()
}

// runscFailure is the exit code of runsc after an error of its own.
const runscFailure = 128
