package guest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// This file makes [Agent] a [Way].

// Find is a [Finder] that knows only the guest agent.
func (a Agent) Find(ctx context.Context) (Way, error) { return a, a.ping(ctx) }

var errNoTerminal = errors.New("a terminal needs the guest program, but this VM uses qemu-guest-agent (see the pod's " +
	"events): use kubectl exec without -t, kubectl attach -it for the VM's console, or ssh")

// Run reads all input before the command starts.
func (a Agent) Run(ctx context.Context, c Process) (int, error) {
	if c.Terminal {
		return 0, errNoTerminal
	}
	var input []byte
	if c.In != nil {
		held := &heldInput{Reader: io.LimitReader(c.In, maxInput+1), namespace: tenant.Of(ctx), memory: inputs}
		defer held.release()
		var err error
		if input, err = io.ReadAll(held); err != nil {
			return 0, err
		} else if len(input) > maxInput {
			return 0, fmt.Errorf("the command's input is too long: the guest agent accepts at most %d MiB", maxInput>>20)
		}
	}
	return guestCommand(ctx, a.Socket, c.Argv, c.Env, input, cmp.Or(c.Out, io.Discard), cmp.Or(c.Err, io.Discard))
}

const (
	// maxInput is the maximum input of a command, in bytes. The guest agent gets it in a single request.
	maxInput  = 32 << 20
	inputStep = 64 << 10
)

// inputs has the steps of [heldInput] for all VMs. docs/reference/client-limits.md lists the values.
var inputs = share.NewSemaphore(64<<20/inputStep, 48<<20/inputStep)

// heldInput is the input of a command. The agent holds all of it in memory until the command ends.
type heldInput struct {
	io.Reader
	namespace string
	memory    *share.Semaphore
	read      int
	steps     []func()
}

func (h *heldInput) Read(p []byte) (int, error) {
	n, err := h.Reader.Read(p)
	for h.read += n; h.read > len(h.steps)*inputStep; {
		release, ok := h.memory.TryAcquire(h.namespace, 1)
		if !ok {
			return 0, errors.New("the commands in the VMs of this Nomad client have too much input: run fewer at once")
		}
		h.steps = append(h.steps, release)
	}
	return n, err
}

func (h *heldInput) release() {
	for _, release := range h.steps {
		release()
	}
}

// frozenMark is the path of a file that exists while the guest agent may have frozen the guest. It does not thaw by
// itself, so whoever finds the file must call [Agent.thaw].
func (a Agent) frozenMark() string { return a.Socket + ".frozen" }

// freeze keeps the socket until its thaw. So nothing delays that, or thaws earlier. Commands wait meanwhile, because a
// frozen guest agent refuses even to tell their status.
func (a Agent) freeze(ctx context.Context, limit time.Duration) (thaw func() error, err error) {
	// The freeze syncs, too, but holds up the guest meanwhile. Commands may be turned off.
	syncing, cancel := context.WithTimeout(ctx, LongestFlush)
	defer cancel()
	_, _ = a.Run(syncing, Process{Argv: []string{"sync"}})
	lock, err := a.lock(ctx)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(a.frozenMark(), nil, 0o600); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	ctx, end := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the file systems were thawed after %s", limit))
	err = a.callLocked(ctx, "guest-fsfreeze-freeze", map[string]any{}, new(int))
	thawed := make(chan error, 1)
	context.AfterFunc(ctx, func() {
		ctx := context.WithoutCancel(ctx)
		thawed <- errors.Join(a.thawLocked(ctx), lock.Close())
		a.awaitThaw(ctx)
	})
	thaw = sync.OnceValue(func() error {
		lapsed := context.Cause(ctx)
		end()
		return cmp.Or(lapsed, <-thawed)
	})
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
		_ = thaw() // the first error says more
		return nil, err
	}
	return thaw, nil
}

// awaitThaw repeats [Agent.thaw] while the guest agent does not respond, or qemu takes no connection.
func (a Agent) awaitThaw(ctx context.Context) {
	for {
		err := a.thaw(ctx)
		if !errors.Is(err, ErrNoResponse) && !errors.Is(err, syscall.EAGAIN) || !timeutil.Sleep(ctx, retryPause) {
			return
		}
	}
}

// thaw thaws the guest if there is a [Agent.frozenMark].
func (a Agent) thaw(ctx context.Context) error {
	if !safefile.Exists(a.frozenMark()) {
		return nil
	}
	lock, err := a.lock(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	return a.thawLocked(ctx)
}

func (a Agent) thawLocked(ctx context.Context) error {
	err := a.callLocked(ctx, "guest-fsfreeze-thaw", map[string]any{}, new(int))
	if _, refused := errors.AsType[guestconn.Refusal](err); err != nil && !refused {
		return err
	}
	return errors.Join(err, safefile.Remove(a.frozenMark()))
}

// growScript waits until the disk with the serial number $1 has $2 sectors, and grows its file system.
const growScript = `for d in /sys/block/vd*; do [ "$(cat "$d/serial")" = "$1" ] || continue; ` +
	`for try in 1 2 3 4 5; do [ "$(cat "$d/size")" -lt "$2" ] || exec resize2fs "/dev/${d##*/}"; sleep 1; done; done; ` +
	`echo 'the guest has no such disk with the new size' >&2; exit 1`

func (a Agent) grow(ctx context.Context, serial string, bytes int64) error {
	stderr := &Head{Limit: guestapi.MaxError}
	code, err := a.Run(ctx, Process{
		Argv:    []string{"sh", "-c", growScript, "sh", serial, strconv.FormatInt(bytes/512, 10)},
		Streams: guestconn.Streams{Err: stderr},
	})
	if err == nil && code != 0 {
		return guestconn.NewRefusal(strings.TrimSpace(string(stderr.Data)))
	}
	return err
}
