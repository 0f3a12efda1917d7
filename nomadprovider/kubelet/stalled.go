package kubelet

import (
	"bufio"
	"net"
	"net/http"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

// The connection to an agent buffers 4 MiB for each stream whose caller does not read. So there are far fewer of these
// than open streams. A stream is stalled while a write takes longer than stalledAfter.
const (
	maxStalled, maxStalledEach = 48, 32
	stalledAfter               = time.Second
)

// stallGuard counts a stream while it is stalled, and breaks it if its namespace has too many of these.
type stallGuard struct {
	stalled     *share.Semaphore
	namespace   string
	setDeadline func(time.Time) error
}

func (g stallGuard) during(write func()) {
	counted := make(chan func(), 1)
	timer := time.AfterFunc(stalledAfter, func() {
		release, ok := g.stalled.TryAcquire(g.namespace, 1)
		if !ok {
			release = func() {}
			_ = g.setDeadline(time.Unix(1, 0)) // fails if the connection is closed
		}
		counted <- release
	})
	defer func() {
		if !timer.Stop() {
			(<-counted)()
		}
	}()
	write()
}

// guardedResponse is a response with a [stallGuard], which stays after an upgrade of the connection.
type guardedResponse struct {
	http.ResponseWriter
	guard stallGuard
}

func guardResponse(w http.ResponseWriter, stalled *share.Semaphore, namespace string) guardedResponse {
	return guardedResponse{w, stallGuard{stalled, namespace, http.NewResponseController(w).SetWriteDeadline}}
}

func (r guardedResponse) Write(data []byte) (n int, err error) {
	r.guard.during(func() { n, err = r.ResponseWriter.Write(data) })
	return n, err
}

func (r guardedResponse) Flush() {
	r.guard.during(func() { _ = http.NewResponseController(r.ResponseWriter).Flush() }) // the next write fails, too
}

func (r guardedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	r.guard.setDeadline = conn.SetWriteDeadline
	return guardedConn{conn, r.guard}, buffers, nil
}

type guardedConn struct {
	net.Conn
	guard stallGuard
}

func (c guardedConn) Write(data []byte) (n int, err error) {
	c.guard.during(func() { n, err = c.Conn.Write(data) })
	return n, err
}

// CloseWrite passes on the end of the agent's output.
func (c guardedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}
