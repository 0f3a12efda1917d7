package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// programWay is the [way] through the guest program.
type programWay struct{ session *guestconn.Conn }

func (w programWay) run(ctx context.Context, c guestProcess) (int, error) {
	return w.session.Do(ctx, guestapi.Request{
		Op: guestapi.OpExec, Argv: asBytes(c.argv), Env: asBytes(c.env), Terminal: c.terminal, Signal: c.hangUp,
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
	case <-time.After(longestFlush + limit):
		err = fmt.Errorf("the guest's sync took more than %s", longestFlush)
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
		return errNoResponse
	}
	return err
}

// signal sends a signal to the container's command. It reports whether that has begun.
func (w programWay) signal(ctx context.Context, signal int) (bool, error) {
	_, err := w.session.Do(ctx, guestapi.Request{Op: guestapi.OpSignal, Signal: signal}, guestconn.Streams{})
	if _, refused := errors.AsType[guestconn.Refusal](err); refused {
		return false, nil
	}
	return err == nil, err
}

// report waits for the end of the container's command, and returns what guest/run.sh has to say about it.
func (w programWay) report(ctx context.Context) ([]byte, error) {
	report := &head{limit: int(maxReport)}
	_, err := w.session.Do(ctx, guestapi.Request{Op: guestapi.OpReport}, guestconn.Streams{Out: report})
	return report.data, err
}

// head keeps the output of a guest up to a limit. Beyond [guestapi.Window], it fails, which ends the command.
type head struct {
	data         []byte
	limit, total int
}

func (h *head) Write(p []byte) (int, error) {
	h.data = append(h.data, p[:min(len(p), h.limit-len(h.data))]...)
	if h.total += len(p); h.total > guestapi.Window {
		return 0, errors.New("the guest has sent too much output")
	}
	return len(p), nil
}
