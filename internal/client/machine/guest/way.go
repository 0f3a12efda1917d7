package guest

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

// A Way leads into a guest: through our guest program ([programWay]), or through qemu-guest-agent ([Agent]).
type Way interface {
	// Run runs a command, and returns its exit code. A [guestconn.Refusal] means that it could not start.
	Run(ctx context.Context, c Process) (int, error)
	// freeze implements [Guest.Freeze], and grow [Guest.GrowFileSystem].
	freeze(ctx context.Context, limit time.Duration) (thaw func() error, err error)
	grow(ctx context.Context, serial string, bytes int64) error
}

// A Finder is [Guest.Find].
type Finder func(context.Context) (Way, error)

// Process is a command for a guest.
type Process struct {
	// Without Env, the command has the environment of the guest program or the guest agent.
	Argv, Env []string
	guestconn.Streams
	Terminal bool
	// HangUp is the signal for the command if its context ends. qemu-guest-agent always kills it.
	HangUp int
}

// The reasons of the events about the way.
const (
	reasonGuestProgram = "GuestProgram"
	reasonGuestAgent   = "GuestAgent"
)

// ErrNoResponse means that no way into the guest has answered in time.
var ErrNoResponse = errors.New("the guest does not respond: it is still booting, or it runs neither the guest " +
	"program, which cloud-init starts in Linux, nor qemu-guest-agent")

// Find returns a way into the guest that has just answered. Only this function chooses one. The guest program comes
// first. It returns ErrNoResponse if nothing answers in time.
func (g *Guest) Find(ctx context.Context) (Way, error) {
	for {
		session, changed, err := g.link.await(ctx)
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
		a := g.agent
		err = a.ping(asking)
		interrupted := asking.Err() != nil
		cancel()
		switch {
		case err == nil:
			g.announceGuestAgent()
			return a, nil
		case !interrupted:
			return nil, err
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
	}
}

func pingProgram(ctx context.Context, session *guestconn.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, responseTimeout, ErrNoResponse)
	defer cancel()
	return session.Ping(ctx)
}

// announceGuestAgent records an event, once for each qemu process.
func (g *Guest) announceGuestAgent() {
	if g.usesAgent.Swap(true) {
		return
	}
	reason := "the guest program does not run in this guest"
	if g.link == nil {
		reason = "this VM has the first definition of the machine, without the guest program"
	}
	g.machine.Events.Note(reasonGuestAgent,
		"Using qemu-guest-agent, because %s. So exec has no terminal, and limits its input and output", reason)
}

// CheckPorts returns an error at once if the guest has opened no way. Call it before [Guest.Find] in an operation,
// because the way can depend on qemu's answer.
func (g *Guest) CheckPorts(ctx context.Context) error {
	if session, _, _ := g.link.state(); session != nil {
		return nil
	}
	program, guestAgent, err := g.openPorts(ctx)
	if err == nil && !program && !guestAgent {
		return errNoPorts
	}
	return err
}

// openPorts asks qemu which ports the guest has opened, and tells the link.
func (g *Guest) openPorts(ctx context.Context) (program, guestAgent bool, err error) {
	ports, err := g.machine.Monitor.Ports(ctx)
	if err != nil {
		return false, false, err
	}
	program = ports.IsOpen(guestapi.Socket)
	g.link.setAbsent(!program)
	return program, ports.IsOpen(vmspec.GuestAgent), nil
}

var errNoPorts = errors.New(
	"no guest agent runs, and no guest program: install cloud-init or qemu-guest-agent in the VM")

// Freeze syncs and then freezes the guest's file systems. After an error, nothing is frozen. Otherwise, call thaw.
// The guest is also thawed after the limit, at the end of ctx, and if the agent ends. thaw then returns an error.
func (g *Guest) Freeze(ctx context.Context, limit time.Duration) (thaw func() error, err error) {
	w, err := g.Find(ctx)
	if err != nil {
		return nil, err
	}
	return w.freeze(ctx, limit)
}

// growPatience limits one try to grow a file system, which holds up all other work on the disks. The guest's kernel
// goes on, so a later try succeeds.
var growPatience = time.Minute

// GrowFileSystem grows the file system of a mounted volume, after its disk has got the given size.
func (g *Guest) GrowFileSystem(ctx context.Context, serial string, bytes int64) error {
	w, err := g.Find(ctx)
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
