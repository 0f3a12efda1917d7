// Package server is the guest program's side of the protocol in package guestapi. It runs as root inside a VM.
package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// server has what outlasts a session.
type server struct {
	// dir is in memory. It has the files of the container's command, and the list of frozen file systems.
	dir string
	// flush returns when the output of that command has left the guest.
	flush func()
	// handler replaces all requests of this package, unless it is nil.
	handler Handler

	// mu is held during a write to the port, which waits while no agent is connected.
	mu   sync.Mutex
	port io.ReadWriter
	buf  []byte

	freezing sync.Mutex
}

// Serve serves one session after the other, until the port fails. A read returns io.EOF when the agent has gone.
func Serve(port io.ReadWriter, dir string, flush func()) error {
	s := &server{dir: dir, flush: flush, port: port}
	s.thawLeftovers()
	return s.serve()
}

func (s *server) serve() error {
	in := guestapi.NewReader(s.port)
	// The reader never writes, so that it always notices the end of a session. over keeps the greetings in order.
	over := make(chan struct{})
	go func(over chan struct{}) { s.write(guestapi.Filler()); close(over) }(over)
	for {
		hello, err := in.AgentHello()
		if err == nil {
			ctx, end := context.WithCancel(context.Background())
			previous, next := over, make(chan struct{})
			over = next
			go func() {
				defer close(next)
				<-previous
				s.write(guestapi.Hello{Tag: hello.Tag, Version: guestapi.Version}.Append(nil))
				<-ctx.Done()
				s.write(guestapi.Filler())
			}()
			err = (&session{server: s, ctx: ctx, tag: hello.Tag}).read(in)
			end()
		}
		if !errors.Is(err, io.EOF) && !errors.Is(err, guestapi.ErrBroken) {
			return err
		}
	}
}

func (s *server) write(data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = s.port.Write(data) // the agent notices the gap, and begins another session
}

// session is the connection to one agent.
type session struct {
	*server
	ctx context.Context
	tag guestapi.Tag
	// streams has a *stream for each ID without a result.
	streams sync.Map
}

// read handles the agent's frames until the session ends.
func (s *session) read(in guestapi.Reader) error {
	for {
		f, err := in.Frame(s.tag)
		if err != nil {
			return err
		}
		if f.Kind == guestapi.KindPing {
			go (&stream{session: s}).send(guestapi.KindPong, nil)
			continue
		}
		found, known := s.streams.Load(f.Stream)
		if !known && f.Kind != guestapi.KindRequest && f.Kind != guestapi.KindStart {
			continue // the result is on its way
		} else if !known {
			found = s.newStream(f.Stream)
		}
		if err := found.(*stream).handle(f); err != nil {
			return errors.Join(guestapi.ErrBroken, err)
		}
	}
}

// stream is a request.
type stream struct {
	session *session
	id      uint32
	// ctx ends when nobody waits for the result.
	ctx     context.Context
	cancel  context.CancelFunc
	request []byte
	input   *guestapi.Inbox
	output  guestapi.Credit
	// sizes has the latest size of the terminal.
	sizes chan guestapi.Size
	// ended is true after the result. The server's mu guards it.
	ended bool
}

func (s *session) newStream(id uint32) *stream {
	t := &stream{session: s, id: id, input: guestapi.NewInbox(), sizes: make(chan guestapi.Size, 1)}
	t.ctx, t.cancel = context.WithCancel(s.ctx)
	s.streams.Store(id, t)
	return t
}

func (t *stream) handle(f guestapi.Frame) error {
	switch f.Kind {
	case guestapi.KindRequest:
		t.request = append(t.request, f.Payload...)
	case guestapi.KindStart:
		go t.serve(append(t.request, f.Payload...))
		t.request = nil
	case guestapi.KindInput:
		return t.input.Put(f)
	case guestapi.KindInputEnd:
		t.input.Close()
	case guestapi.KindCredit:
		return t.output.Give(f.Payload)
	case guestapi.KindCancel:
		t.cancel()
	case guestapi.KindResize:
		var size guestapi.Size
		if err := json.Unmarshal(f.Payload, &size); err != nil {
			return err
		}
		select {
		case <-t.sizes:
		default:
		}
		t.sizes <- size
	}
	return nil
}

// serve runs a request and sends its result.
func (t *stream) serve(request []byte) {
	defer t.cancel()
	var r guestapi.Request
	var result guestapi.Result
	err := json.Unmarshal(request, &r)
	switch {
	case err != nil:
	case t.session.handler != nil:
		result.Code, err = t.session.handler(Call{t}, r)
	case r.Op == guestapi.OpExec:
		result.Code, err = t.exec(r)
	case r.Op == guestapi.OpSignal:
		err = t.session.signalCommand(r.Signal)
	case r.Op == guestapi.OpReport:
		err = t.report()
	case r.Op == guestapi.OpFreeze:
		err = t.freeze(r.Limit)
	case r.Op == guestapi.OpGrow:
		err = grow(r.Serial, r.Bytes)
	default:
		err = fmt.Errorf("the guest program is too old for the request %q: reboot the guest", r.Op)
	}
	if err != nil {
		result.Error = fmt.Sprintf("%.*s", guestapi.MaxError, err)
	}
	payload, _ := json.Marshal(result) // cannot fail for a number and a string
	t.session.streams.Delete(t.id)
	t.send(guestapi.KindResult, payload)
}

// send writes a frame, unless the stream or its session has ended.
func (t *stream) send(kind guestapi.Kind, payload []byte) {
	s := t.session
	if s.ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.ended || s.ctx.Err() != nil {
		return
	}
	t.ended = kind == guestapi.KindResult
	s.buf = guestapi.Frame{Kind: kind, Stream: t.id, Payload: payload}.Append(s.buf[:0], s.tag)
	_, _ = s.port.Write(s.buf) // as in write
}

// sendOutput sends at most [guestapi.MaxPayload] bytes when the agent has room. It drops them if nobody waits.
func (t *stream) sendOutput(kind guestapi.Kind, data []byte) {
	if len(data) > 0 && t.ctx.Err() == nil && t.output.Take(t.ctx, len(data)) == nil {
		t.send(kind, data)
	}
}

// copyInput passes the input to w, and returns nil at its end. It discards what w does not take.
func (t *stream) copyInput(w io.Writer) error {
	return t.input.Drain(t.ctx, func(_ bool, data []byte) error { _, _ = w.Write(data); return nil },
		func(n []byte) { t.send(guestapi.KindCredit, n) })
}
