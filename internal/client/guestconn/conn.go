// Package guestconn is the agent's side of a session with the guest program of a VM; see package guestapi.
//
// The guest is hostile. It can send only what the agent has asked for: it opens no streams, and its output is within
// the window of a stream. Anything else ends the session, and so does silence.
package guestconn

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

const (
	// maxStale is how many bytes may come before the program's greeting. A further try skips the next ones.
	maxStale = 1 << 20
	// maxStreams limits the requests without a result, including canceled ones.
	maxStreams = 2048
	// patience is how long the program may say nothing, or read nothing.
	patience     = time.Minute
	pingInterval = patience / 3
)

// ErrLost is in the error of a request whose session has ended.
var ErrLost = errors.New("the connection to the guest has ended")

// Conn is a session.
type Conn struct {
	// Version is the version of the protocol that both sides have.
	Version uint16

	port net.Conn
	tag  guestapi.Tag
	// ctx ends with the session.
	ctx context.Context
	end context.CancelCauseFunc
	// out has the encoded frames. A frame cannot be abandoned in the middle, so no request writes to the port itself.
	out chan []byte
	// pings is the number of pings without an answer.
	pings atomic.Int32
	// pingNow asks for a ping before its time.
	pingNow chan struct{}

	mu sync.Mutex
	// pong is closed and replaced at each answer to a ping.
	pong    chan struct{}
	streams map[uint32]*stream
	lastID  uint32
}

// stream is a request without a result.
type stream struct {
	input  guestapi.Credit
	output *guestapi.Inbox
	// result and err are set before output is closed.
	result guestapi.Result
	err    error
}

// Open waits for the program's greeting, at most for the timeout. The session ends with ctx, and closes the port.
func Open(ctx context.Context, port net.Conn, timeout time.Duration) (*Conn, error) {
	hello := guestapi.Hello{Version: guestapi.Version}
	_, _ = rand.Read(hello.Tag[:]) // never fails
	return open(ctx, port, timeout, hello)
}

func open(ctx context.Context, port net.Conn, timeout time.Duration, hello guestapi.Hello) (*Conn, error) {
	c := &Conn{
		port: port, tag: hello.Tag, out: make(chan []byte, 1), streams: map[uint32]*stream{},
		pingNow: make(chan struct{}, 1), pong: make(chan struct{}),
	}
	c.ctx, c.end = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { port.Close() })
	c.out <- hello.Append(guestapi.Filler())
	go func() { c.end(c.write()) }()
	limited := &io.LimitedReader{R: port, N: maxStale}
	in := guestapi.NewReader(limited)
	var answer guestapi.Hello
	err := port.SetReadDeadline(time.Now().Add(timeout))
	for err == nil && (answer.Tag != hello.Tag || answer.Version == 0) {
		answer, err = in.Hello()
	}
	if err != nil {
		c.end(err)
		return nil, fmt.Errorf("wait for the guest program: %w", err)
	}
	c.Version, limited.N = min(hello.Version, answer.Version), math.MaxInt64
	go func() { c.abort(c.read(in)) }()
	return c, nil
}

// Done is closed when the session has ended.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

// Ping waits for a sign of life. At the end of ctx, it returns the cause.
func (c *Conn) Ping(ctx context.Context) error {
	c.mu.Lock()
	pong := c.pong
	c.mu.Unlock()
	select {
	case c.pingNow <- struct{}{}:
	default: // another caller's ping is about to be sent
	}
	select {
	case <-pong:
		return nil
	case <-c.ctx.Done():
		return c.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Err returns why the session has ended.
func (c *Conn) Err() error {
	switch cause := context.Cause(c.ctx); {
	case errors.Is(cause, guestapi.ErrBroken):
		return fmt.Errorf("%w: the guest or its guest program has restarted", ErrLost)
	case errors.Is(cause, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w: the guest has not responded for %s", ErrLost, patience)
	case errors.Is(cause, ErrProtocol):
		return fmt.Errorf("%w: %w", ErrLost, cause)
	}
	return ErrLost
}

// abort ends the session and its streams.
func (c *Conn) abort(cause error) {
	c.end(cause)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.streams {
		s.err = c.Err()
		s.output.Close()
	}
	clear(c.streams)
}

// write sends the frames and the pings.
func (c *Conn) write() error {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for {
		var data []byte
		select {
		case data = <-c.out:
		case <-ping.C:
		case <-c.pingNow:
		case <-c.ctx.Done():
			return c.ctx.Err()
		}
		if data == nil {
			c.pings.Add(1)
			data = guestapi.Frame{Kind: guestapi.KindPing}.Append(nil, c.tag)
		}
		if err := c.port.SetWriteDeadline(time.Now().Add(patience)); err != nil {
			return err
		}
		if _, err := c.port.Write(data); err != nil {
			return err
		}
	}
}

// send queues a frame.
func (c *Conn) send(ctx context.Context, kind guestapi.Kind, id uint32, payload []byte) error {
	select {
	case c.out <- guestapi.Frame{Kind: kind, Stream: id, Payload: payload}.Append(nil, c.tag):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return c.Err()
	}
}

// ErrProtocol is in the error of a session that the guest has broken.
var ErrProtocol = errors.New("the guest program has sent an invalid message")

// read handles the program's frames. It never waits for a request.
func (c *Conn) read(in guestapi.Reader) error {
	for {
		if err := c.port.SetReadDeadline(time.Now().Add(patience)); err != nil {
			return err
		}
		f, err := in.Frame(c.tag)
		if err != nil {
			return err
		}
		if !c.handle(f) {
			return ErrProtocol
		}
	}
}

// handle reports whether the program may send the frame.
func (c *Conn) handle(f guestapi.Frame) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.Kind == guestapi.KindPong {
		close(c.pong)
		c.pong = make(chan struct{})
		return c.pings.Add(-1) >= 0
	}
	s := c.streams[f.Stream]
	if s == nil {
		return false
	}
	switch f.Kind {
	case guestapi.KindStdout, guestapi.KindStderr:
		return s.output.Put(f) == nil
	case guestapi.KindCredit:
		return s.input.Give(f.Payload) == nil
	case guestapi.KindResult:
		if json.Unmarshal(f.Payload, &s.result) != nil {
			return false
		}
		delete(c.streams, f.Stream)
		s.output.Close()
		return true
	}
	return false
}

// add begins a stream.
func (c *Conn) add() (uint32, *stream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return 0, nil, c.Err()
	}
	if len(c.streams) >= maxStreams {
		return 0, nil, fmt.Errorf("the guest has %d unfinished commands: end some", maxStreams)
	}
	for c.lastID++; c.streams[c.lastID] != nil; {
		c.lastID++
	}
	s := &stream{output: guestapi.NewInbox()}
	c.streams[c.lastID] = s
	return c.lastID, s, nil
}
