package execstream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
)

// OnHangup wraps w so that cancel is called when the hijacked connection ends. net/http does not cancel the request's
// context in this case, because it stops reading from the connection after Hijack.
func OnHangup(w http.ResponseWriter, cancel context.CancelFunc) *Writer {
	return &Writer{ResponseWriter: w, cancel: cancel}
}

// Writer is the result of [OnHangup].
type Writer struct {
	http.ResponseWriter
	cancel   context.CancelFunc
	hijacked atomic.Pointer[connection]
}

// Hangup closes the connection, if it has been hijacked.
func (w *Writer) Hangup() {
	if c := w.hijacked.Load(); c != nil {
		_ = c.Close() // it is usually closed already
	}
}

func (w *Writer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	hj, ok := w.ResponseWriter.(http.Hijacker)
	if !ok {
		return nil, nil, errors.New("the connection cannot be upgraded")
	}
	conn, rw, err := hj.Hijack()
	if err != nil {
		return nil, nil, err
	}
	c := &connection{Conn: conn, cancel: w.cancel}
	w.hijacked.Store(c)
	// The HTTP server may have read ahead from the connection. The new reader must return those bytes first.
	buffered, _ := rw.Reader.Peek(rw.Reader.Buffered())
	r := io.MultiReader(bytes.NewReader(bytes.Clone(buffered)), c)
	return c, bufio.NewReadWriter(bufio.NewReader(r), bufio.NewWriter(c)), nil
}

func (w *Writer) Flush() {
	if f, ok := w.ResponseWriter.(http.Flusher); ok {
		f.Flush()
	}
}

type connection struct {
	net.Conn
	cancel context.CancelFunc
}

func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		_ = c.Close() // unblocks a pending write
	}
	return n, err
}

func (c *connection) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		c.cancel()
	}
	return n, err
}

func (c *connection) Close() error {
	c.cancel()
	return c.Conn.Close()
}
