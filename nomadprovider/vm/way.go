package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A way leads into a guest: through our guest program ([programWay]), or through qemu-guest-agent ([agent]).
type way interface {
	// run runs a command, and returns its exit code. A [guestconn.Refusal] means that it could not start.
	run(ctx context.Context, c guestProcess) (int, error)
	// freeze implements [VM.freezeGuest], and grow [VM.growFileSystem].
	freeze(ctx context.Context, limit time.Duration) (thaw func() error, err error)
	grow(ctx context.Context, serial string, bytes int64) error
}

// A wayFinder is [VM.way].
type wayFinder func(context.Context) (way, error)

// guestProcess is a command for a guest.
type guestProcess struct {
	// Without env, the command has the environment of the guest program or the guest agent.
	argv, env []string
	guestconn.Streams
	terminal bool
	// hangUp is the signal for the command if its context ends. qemu-guest-agent always kills it.
	hangUp int
}

// The reasons of the events about the way.
const (
	reasonGuestProgram       = "GuestProgram"
	reasonGuestAgent         = "GuestAgent"
	reasonFailedGuestProgram = "FailedGuestProgram"
)

var errNoResponse = errors.New("the guest does not respond: it is still booting, or it runs neither the guest " +
	"program, which cloud-init starts in Linux, nor qemu-guest-agent")

// way returns a way into the guest that has just answered. Only this function chooses one. The guest program comes
// first. It returns errNoResponse if nothing answers in time.
func (v *VM) way(ctx context.Context) (way, error) {
	p := v.takenOver(ctx)
	for {
		session, changed, err := p.program().await(ctx)
		if err != nil {
			return nil, err
		}
		if session != nil {
			// The session outlasts a guest that reboots, until the next program ends it. A command would be lost with it.
			switch err := pingProgram(ctx, session); {
			case err == nil:
				return programWay{session}, nil
			case !errors.Is(err, guestconn.ErrLost):
				return nil, err
			}
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		// The guest may be booting, so the program can still be the first to answer.
		asking, cancel := context.WithCancel(ctx)
		go func() {
			select {
			case <-changed:
				cancel()
			case <-asking.Done():
			}
		}()
		a := v.guestAgent()
		err = a.ping(asking)
		interrupted := asking.Err() != nil
		cancel()
		switch {
		case err == nil:
			v.announceGuestAgent(p)
			return a, nil
		case !interrupted:
			return nil, err
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
	}
}

func pingProgram(ctx context.Context, session *guestconn.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, responseTimeout, errNoResponse)
	defer cancel()
	return session.Ping(ctx)
}

// announceGuestAgent records an event, once for each qemu process.
func (v *VM) announceGuestAgent(p *process) {
	if p == nil || p.usesGuestAgent.Swap(true) {
		return
	}
	reason := "the guest program does not run in this guest"
	if p.program() == nil {
		reason = "this VM has the first definition of the machine, without the guest program"
	}
	v.events.Note(reasonGuestAgent,
		"Using qemu-guest-agent, because %s. So exec has no terminal, and limits its input and output", reason)
}

// checkPorts returns an error at once if the guest has opened no way. Call it before [VM.way] in an operation,
// because the way can depend on qemu's answer.
func (v *VM) checkPorts(ctx context.Context, p *process) error {
	if session, _, _ := p.program().state(); session != nil {
		return nil
	}
	program, guestAgent, err := openPorts(ctx, p)
	if err == nil && !program && !guestAgent {
		return errNoPorts
	}
	return err
}

// openPorts asks qemu which ports the guest has opened, and tells the link.
func openPorts(ctx context.Context, p *process) (program, guestAgent bool, err error) {
	ports, err := p.Monitor.Ports(ctx)
	if err != nil {
		return false, false, err
	}
	program = ports.IsOpen(guestapi.Socket)
	p.program().setAbsent(!program)
	return program, ports.IsOpen(vmspec.GuestAgent), nil
}

var errNoPorts = errors.New(
	"no guest agent runs, and no guest program: install cloud-init or qemu-guest-agent in the VM")

// freezeGuest syncs and then freezes the guest's file systems. After an error, nothing is frozen. Otherwise, call thaw.
// The guest is also thawed after the limit, at the end of ctx, and if the agent ends. thaw then returns an error.
func (v *VM) freezeGuest(ctx context.Context, limit time.Duration) (thaw func() error, err error) {
	w, err := v.way(ctx)
	if err != nil {
		return nil, err
	}
	return w.freeze(ctx, limit)
}

// growPatience limits one try to grow a file system, which holds up all other work on the disks. The guest's kernel
// goes on, so a later try succeeds.
var growPatience = time.Minute

// growFileSystem grows the file system of a mounted volume, after its disk has got the given size.
func (v *VM) growFileSystem(ctx context.Context, serial string, bytes int64) error {
	w, err := v.way(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, growPatience, fmt.Errorf("it takes more than %s", growPatience))
	defer cancel()
	if err := w.grow(ctx, serial, bytes); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}
