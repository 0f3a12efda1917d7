package agent

import (
	"context"
	"errors"
	"io"
	"time"
)

// A sharedStream is one of many connections in a session of SPDY, which kubectl also uses inside a WebSocket. kubectl
// ends the whole session if one of them reports an error (client-go, tools/portforward/portforward.go).
type sharedStream interface {
	io.ReadWriteCloser
	// Reset aborts the stream, unless it is closed. In both cases, further input is dropped.
	Reset() error
	// IsFinished reports whether this side has closed the stream, or one side has reset it.
	IsFinished() bool
}

// forward copies between a caller's stream and a connection to the pod, until that has ended. It returns a failure of
// the connection only if the caller can take it without the loss of its other connections.
func forward(ctx context.Context, stream io.ReadWriteCloser, conn halfCloser) error {
	shared, isShared := stream.(sharedStream)
	if !isShared {
		return copyBoth(ctx, stream, conn)
	}
	if copyBoth(ctx, untilReset{shared}, conn) == nil {
		_ = shared.Close() // these fail if the session has ended
	}
	_ = shared.Reset()
	return nil
}

func copyBoth(ctx context.Context, stream io.ReadWriter, conn halfCloser) error {
	sent := make(chan error, 1)
	go func() {
		_, err := io.Copy(conn, stream)
		sent <- err
		_ = conn.CloseWrite() // fails if the connection has ended
		// Input that nobody reads would block the other connections of the session.
		_, _ = io.Copy(io.Discard, stream)
	}()
	_, err := io.Copy(stream, conn)
	if err != nil {
		return err
	}
	// The kernel reports a reset only once. If a write has got it, the output has ended like a complete one.
	select {
	case err = <-sent:
	case <-time.After(drainTimeout):
	case <-ctx.Done():
	}
	return err
}

// untilReset fails to write after the caller has reset the stream. SPDY would go on sending.
type untilReset struct{ sharedStream }

func (s untilReset) Write(p []byte) (int, error) {
	if s.IsFinished() {
		return 0, errors.New("the caller has reset the connection")
	}
	return s.sharedStream.Write(p)
}
