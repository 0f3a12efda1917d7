package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// exitCannotRun is the exit code of a command that could not be run, as in a shell.
const exitCannotRun = 126

// Exec runs a command in the guest with the container's environment, and returns its exit code. If the command cannot
// be run, it writes the reason to errOut and returns exit code 126. It returns an error only if ctx ends or errOut
// fails. At the end of ctx, the command gets SIGHUP.
func (v *VM) Exec(ctx context.Context, argv []string, in io.Reader, out, errOut io.Writer) (code int, err error) {
	code, err = v.exec(ctx, guest.Process{
		Argv: argv, Streams: guestconn.Streams{In: in, Out: out, Err: errOut}, HangUp: int(syscall.SIGHUP),
	})
	return exitCodeOf(ctx, code, err, errOut)
}

// ExecInTerminal is [VM.Exec] with a terminal. If the command cannot be run, it returns an error.
func (v *VM) ExecInTerminal(
	ctx context.Context, argv []string, in io.Reader, out io.Writer, sizes <-chan guestapi.Size,
) (code int, err error) {
	return v.exec(ctx, guest.Process{
		Argv: argv, Streams: guestconn.Streams{In: in, Out: out, Sizes: sizes}, Terminal: true, HangUp: int(syscall.SIGHUP),
	})
}

// Probe is [VM.Exec] for a probe or a hook. It returns an error if the guest cannot start the program. A guest that
// does not respond still gives an exit code, so that its liveness probe fails.
func (v *VM) Probe(ctx context.Context, argv []string, out io.Writer) (code int, err error) {
	if slices.Equal(argv, []string{"true"}) {
		// This is also the probe of "vm-ready: agent". The answer of a guest agent is enough: it may run no commands.
		w, err := v.way(ctx)
		if _, isAgent := w.(guest.Agent); isAgent || err != nil {
			return exitCodeOf(ctx, 0, err, out)
		}
	}
	cloudInit := &cloudInitOutput{Writer: out}
	if slices.Equal(argv, vmboot.CloudInitProbe) {
		out = cloudInit
	}
	code, err = v.exec(ctx, guest.Process{
		Argv: argv, Streams: guestconn.Streams{Out: out, Err: out}, HangUp: int(syscall.SIGKILL),
	})
	if err == nil && out == io.Writer(cloudInit) {
		v.boot.probed(code, cloudInit)
	}
	if _, refused := errors.AsType[guestconn.Refusal](err); refused {
		return 0, err
	}
	return exitCodeOf(ctx, code, err, out)
}

// exitCodeOf turns the error of a command into output and an exit code.
func exitCodeOf(ctx context.Context, code int, err error, errOut io.Writer) (int, error) {
	if err == nil || ctx.Err() != nil {
		return code, ctx.Err()
	}
	_, err = fmt.Fprintln(errOut, err)
	return exitCannotRun, err
}

func (v *VM) exec(ctx context.Context, c guest.Process) (int, error) {
	w, err := v.way(ctx)
	if err != nil {
		return 0, err
	}
	if c.Env, err = environ(v.archive); err != nil {
		return 0, fmt.Errorf("read the container's environment: %w", err)
	}
	return w.Run(ctx, c)
}

// way is a [guest.Finder]. Without a running qemu, its error says that there is no socket.
func (v *VM) way(ctx context.Context) (guest.Way, error) {
	if p := v.takenOver(ctx); p != nil {
		return p.guest.Find(ctx)
	}
	return guest.Agent{Socket: v.path(vmspec.GuestAgent)}.Find(ctx)
}
