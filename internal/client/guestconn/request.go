package guestconn

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// Streams are the input and the output of a request. Each may be nil. Out and Err are never written at the same time.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	// Sizes has the changes of the terminal's size.
	Sizes <-chan guestapi.Size
}

// A Refusal is the error of a program that works, for example about a missing file. It is short and printable.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// NewRefusal makes a Refusal from a text of the guest.
func NewRefusal(text string) Refusal {
	return Refusal(fmt.Sprintf("%.*s", guestapi.MaxError, printable.Line(text)))
}

// Do makes a request, and returns its exit code after the last output. It may leave a read of s.In behind.
func (c *Conn) Do(ctx context.Context, r guestapi.Request, s Streams) (code int, err error) {
	r.Input = s.In != nil
	request, err := json.Marshal(r)
	if err != nil {
		return 0, err
	}
	id, stream, err := c.add()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.sendRequest(ctx, id, request); err != nil {
		// Only a result frees the stream. The program refuses the incomplete request.
		go func() { _ = c.send(c.ctx, guestapi.KindStart, id, nil) }()
		return 0, err
	}
	if s.In != nil {
		go c.sendInput(ctx, id, stream, s.In)
	}
	if s.Sizes != nil {
		go c.sendSizes(ctx, id, s.Sizes)
	}
	err = stream.output.Drain(ctx, s.write, func(n []byte) { _ = c.send(ctx, guestapi.KindCredit, id, n) })
	switch {
	case err != nil:
		go func() { _ = c.send(c.ctx, guestapi.KindCancel, id, nil) }()
		return 0, err
	case stream.err != nil:
		return 0, stream.err
	case stream.result.Error != "":
		return 0, NewRefusal(stream.result.Error)
	}
	return int(stream.result.Code), nil
}

func (c *Conn) sendRequest(ctx context.Context, id uint32, request []byte) error {
	for ; len(request) > guestapi.MaxPayload; request = request[guestapi.MaxPayload:] {
		if err := c.send(ctx, guestapi.KindRequest, id, request[:guestapi.MaxPayload]); err != nil {
			return err
		}
	}
	return c.send(ctx, guestapi.KindStart, id, request)
}

func (s Streams) write(stderr bool, data []byte) error {
	to := s.Out
	if stderr {
		to = s.Err
	}
	_, err := cmp.Or(to, io.Discard).Write(data)
	return err
}

// sendInput passes on the end of the input, but not a broken one: the command must not take a part for the whole.
func (c *Conn) sendInput(ctx context.Context, id uint32, s *stream, in io.Reader) {
	for buf := make([]byte, guestapi.MaxPayload); ctx.Err() == nil; {
		n, err := in.Read(buf)
		if n > 0 && (s.input.Take(ctx, n) != nil || c.send(ctx, guestapi.KindInput, id, buf[:n]) != nil) {
			return
		}
		if errors.Is(err, io.EOF) && ctx.Err() == nil {
			_ = c.send(ctx, guestapi.KindInputEnd, id, nil) // fails if the request is over
		}
		if err != nil {
			return
		}
	}
}

func (c *Conn) sendSizes(ctx context.Context, id uint32, sizes <-chan guestapi.Size) {
	for {
		select {
		case size, ok := <-sizes:
			payload, _ := json.Marshal(size) // cannot fail for numbers
			if !ok || c.send(ctx, guestapi.KindResize, id, payload) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
