// Package monitor has the commands and the events of qemu. A guest may have taken over its qemu, so all that qemu sends
// has a limit.
package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// RequestPatience limits a few requests to qemu. They wait for the guest's pending writes, within its CPU limit.
var RequestPatience = time.Minute

const (
	// memoryPatience limits a save or a resume, during which qemu does not answer. To give up loses the memory.
	memoryPatience = 6 * time.Hour
	// redialPause is the shortest time between two connections.
	redialPause = time.Second
)

// A Monitor is the QMP connection to one qemu process (qemu, docs/interop/qmp-spec.txt). It connects at the first
// request, and again only after a fault. It is safe for concurrent use.
type Monitor struct {
	*line
	patience time.Duration
}

// A line is what a [Monitor] shares with its [Monitor.Patient].
type line struct {
	ctx    context.Context
	socket string
	events events
	// turn has a value from a request until its answer, also if the caller has left. So no requests pile up in a qemu
	// that hangs, and none is run after a later one. It guards the fields below.
	turn      chan struct{}
	conn      *connection
	connected time.Time
}

// New returns a monitor whose connection ends with ctx. Nothing else can use the socket meanwhile.
func New(ctx context.Context, socket string) Monitor {
	return Monitor{&line{ctx: ctx, socket: socket, events: newEvents(), turn: make(chan struct{}, 1)}, RequestPatience}
}

// Patient returns the monitor with the time to save or load a memory.
func (m Monitor) Patient() Monitor { return Monitor{m.line, memoryPatience} }

// limit bounds a request, or a loop of them.
func (m Monitor) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, m.patience, errSilent)
}

// cause returns why a request is given up, or nil. The end of the monitor counts as [Disconnected].
func (m Monitor) cause(ctx context.Context) error {
	if m.ctx.Err() != nil {
		return net.ErrClosed
	}
	return context.Cause(ctx)
}

var errSilent = fmt.Errorf("qemu does not answer: %w", os.ErrDeadlineExceeded)

// Args are the arguments of a command.
type Args map[string]any

// Run runs a command and decodes its return value into result, unless that is nil. Outside this package, only tests
// name commands.
func (m Monitor) Run(ctx context.Context, command string, arguments Args, result any) error {
	return m.do(ctx, request{Execute: command, Arguments: arguments}, result)
}

func (m Monitor) do(ctx context.Context, r request, result any) error {
	ctx, cancel := m.limit(ctx)
	defer cancel()
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return m.cause(ctx)
	}
	var answer json.RawMessage
	done := make(chan error, 1)
	go func() {
		defer func() { <-m.turn }()
		err := cmp.Or(m.connect(), m.cause(ctx))
		if err == nil {
			answer, err = m.conn.exchange(r, m.patience)
		}
		done <- err
	}()
	select {
	case <-ctx.Done():
		return m.cause(ctx)
	case err := <-done:
		if err != nil || result == nil {
			return err
		}
	}
	if err := json.Unmarshal(answer, result); err != nil {
		return fmt.Errorf("%s: %.*s", r.Execute, maxError, err.Error()) // it can quote a number
	}
	return nil
}

// connect needs the turn.
func (m Monitor) connect() error {
	if m.conn != nil && m.conn.ctx.Err() == nil {
		return nil
	}
	timeutil.Sleep(m.ctx, time.Until(m.connected.Add(redialPause)))
	socket, err := Dial(m.ctx, m.socket)
	if err != nil {
		if m.ctx.Err() != nil || m.conn != nil && !errors.Is(err, syscall.EAGAIN) {
			err = net.ErrClosed
		}
		return fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	m.conn, m.connected = newConnection(m.ctx, socket, &m.events), time.Now()
	if err := m.conn.negotiate(m.patience); err != nil {
		m.conn.end(err)
		return fmt.Errorf("initialize the VM's monitor: %w", err)
	}
	return nil
}

// Disconnected reports whether an error means that qemu has ended.
func Disconnected(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE) || errors.Is(err, net.ErrClosed)
}

// Dial connects to a socket of qemu. It retries, because qemu may still refuse connections shortly after the socket
// file appears.
func Dial(ctx context.Context, socket string) (net.Conn, error) {
	const tries, pause = 10, 100 * time.Millisecond
	var conn net.Conn
	var err error
	for range tries {
		if conn, err = (&net.Dialer{}).DialContext(ctx, "unix", socket); err == nil {
			return conn, nil
		}
		if !timeutil.Sleep(ctx, pause) {
			return nil, ctx.Err()
		}
	}
	return nil, err
}
