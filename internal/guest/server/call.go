package server

import (
	"context"
	"io"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// A Handler serves the requests of a guest in place of this package. It returns the exit code.
type Handler func(Call, guestapi.Request) (uint8, error)

// ServeWith is [Serve] with a handler.
func ServeWith(port io.ReadWriter, h Handler) error { return (&server{port: port, handler: h}).serve() }

// A Call has the input and the output of one request.
type Call struct{ t *stream }

// Context ends when nobody waits for the result.
func (c Call) Context() context.Context { return c.t.ctx }

// Write sends output.
func (c Call) Write(data []byte) (int, error) {
	for rest := data; len(rest) > 0; rest = rest[min(len(rest), guestapi.MaxPayload):] {
		c.t.sendOutput(guestapi.KindStdout, rest[:min(len(rest), guestapi.MaxPayload)])
	}
	return len(data), c.t.ctx.Err()
}

// CopyInput passes the input to w, and returns nil at its end.
func (c Call) CopyInput(w io.Writer) error { return c.t.copyInput(w) }

// Run is [guestapi.OpExec] for a child that the caller starts. With a terminal, start gets no files, and returns the
// terminal instead.
func (c Call) Run(
	r guestapi.Request, start func(stdio [3]*os.File) (_ *os.Process, terminal *os.File, _ error),
) (code uint8, err error) {
	var f files
	if !r.Terminal {
		if f, err = c.t.openFiles(r); err != nil {
			return 0, err
		}
	}
	process, terminal, err := start(f.child)
	if closeAll(f.child[:]...); err != nil {
		closeAll(f.in, f.out, f.errOut)
		return 0, err
	}
	if r.Terminal {
		f.in, f.out = terminal, terminal
		c.t.followSize(terminal)
	}
	return c.t.attend(process, f, r)
}
