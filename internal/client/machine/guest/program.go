package guest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// programWay is the [Way] through the guest program.
type programWay struct{ session *guestconn.Conn }

func (w programWay) Run(ctx context.Context, c Process) (int, error) {
	return w.session.Do(ctx, guestapi.Request{
		Op: guestapi.OpExec, Argv: asBytes(c.Argv), Env: asBytes(c.Env), Terminal: c.Terminal, Signal: c.HangUp,
	}, c.Streams)
}

func asBytes(texts []string) (out [][]byte) {
	for _, text := range texts {
		out = append(out, []byte(text))
	}
	return out
}

func (w programWay) freeze(ctx context.Context, limit time.Duration) (thaw func() error, err error) {
	ctx, cancel := context.WithCancel(ctx)
	input, hold := io.Pipe()
	frozen, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		defer hold.Close()
		_, err := w.session.Do(ctx, guestapi.Request{Op: guestapi.OpFreeze, Limit: limit},
			guestconn.Streams{In: input, Out: onWrite(sync.OnceFunc(func() { close(frozen) }))})
		ended <- err
	}()
	thaw = sync.OnceValue(func() error {
		defer cancel()
		defer time.AfterFunc(responseTimeout, cancel).Stop()
		hold.Close()
		return <-ended
	})
	select {
	case <-frozen:
		return thaw, nil
	case err = <-ended:
		if err == nil {
			err = errors.New("the guest program has frozen nothing")
		}
	case <-time.After(LongestFlush + limit):
		err = fmt.Errorf("the guest's sync took more than %s", LongestFlush)
	}
	cancel()
	return nil, err
}

// onWrite is a writer that only calls a function.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) { f(); return len(p), nil }

func (w programWay) grow(ctx context.Context, serial string, bytes int64) error {
	_, err := w.session.Do(ctx, guestapi.Request{Op: guestapi.OpGrow, Serial: serial, Bytes: bytes}, guestconn.Streams{})
	if errors.Is(err, guestconn.ErrLost) {
		return ErrNoResponse
	}
	return err
}

// Signal sends a signal to the container's command through the guest program. It reports whether that has begun.
func (g *Guest) Signal(ctx context.Context, signal int) (bool, error) {
	session, _, _ := g.link.await(ctx) // a program that does not answer is like none
	if session == nil {
		return false, ctx.Err()
	}
	_, err := session.Do(ctx, guestapi.Request{Op: guestapi.OpSignal, Signal: signal}, guestconn.Streams{})
	if _, refused := errors.AsType[guestconn.Refusal](err); refused {
		return false, nil
	}
	return err == nil, err
}

// CollectReport waits for the end of the container's command, passes the first bytes of its report to store, and then
// shuts the guest down. So the guest waits while the agent is down. It needs the guest program, and ends with ctx.
func (g *Guest) CollectReport(ctx context.Context, limit int, store func(report []byte)) {
	for ctx.Err() == nil {
		session, _, changed := g.link.state()
		if session != nil {
			report := &Head{Limit: limit}
			_, err := session.Do(ctx, guestapi.Request{Op: guestapi.OpReport}, guestconn.Streams{Out: report})
			if err == nil {
				store(report.Data)
				_, err = programWay{session}.Run(ctx, Process{Argv: []string{"poweroff"}, Streams: guestconn.Streams{Out: &Head{}}})
			}
			if err != nil && timeutil.Sleep(ctx, retryPause) {
				continue
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Head keeps the output of a guest up to a limit. Beyond [guestapi.Window], it fails, which ends the command.
type Head struct {
	Data         []byte
	Limit, total int
}

func (h *Head) Write(p []byte) (int, error) {
	h.Data = append(h.Data, p[:min(len(p), h.Limit-len(h.Data))]...)
	if h.total += len(p); h.total > guestapi.Window {
		return 0, errors.New("the guest has sent too much output")
	}
	return len(p), nil
}
