package resolver

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	// firstQueryTimeout and idleTimeout are how long a connection can take for its first query, and for each further one.
	firstQueryTimeout, idleTimeout = 2 * time.Second, 8 * time.Second
	// writeTimeout is how long a caller can take to read an answer.
	writeTimeout = 2 * time.Second
	// The kernel's buffers of a connection. By default, each grows to some MiB.
	tcpReceiveBuffer, tcpSendBuffer = 4 << 10, 16 << 10
	// acceptPause follows an error, such as a lack of file descriptors.
	acceptPause = 50 * time.Millisecond
)

func listenTCP(ctx context.Context, address string) (*net.TCPListener, error) {
	l, err := listenWith(socketOption{unix.SOL_SOCKET, unix.SO_RCVBUF, tcpReceiveBuffer},
		socketOption{unix.SOL_SOCKET, unix.SO_SNDBUF, tcpSendBuffer}).Listen(ctx, "tcp4", address)
	if err != nil {
		return nil, err
	}
	return l.(*net.TCPListener), nil
}

// serveTCP accepts connections until the listener is closed. It never waits for a caller, so the kernel's queue, which
// all callers share, stays short.
func (r *Resolver) serveTCP(ctx context.Context, l *net.TCPListener) {
	for {
		c, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			r.failures.Do(func() { r.log.Warn("cannot accept a DNS connection", "error", err) })
			timeutil.Sleep(ctx, acceptPause)
			continue
		}
		caller := callerAt(c.RemoteAddr())
		t := r.connections.admit(ctx, holder{caller: caller})
		if t == nil {
			r.logExcess(caller, "connections")
			reset(c)
			continue
		}
		go func() {
			defer t.release()
			context.AfterFunc(t.ctx, func() { reset(c) })
			r.serveConnection(ctx, c, t)
			// After a normal close, the kernel would keep unread answers for minutes, and no ticket would count them.
			if !hasUnsent(c) || timeutil.Sleep(t.ctx, writeTimeout) && !hasUnsent(c) {
				_ = c.Close() // all is sent
			}
		}()
	}
}

// serveConnection answers one query after the other.
func (r *Resolver) serveConnection(ctx context.Context, c *net.TCPConn, t *ticket) {
	caller, reply := callerAt(c.RemoteAddr()), make(chan []byte, 1)
	for timeout := firstQueryTimeout; t.hold(0); timeout = idleTimeout {
		_ = c.SetReadDeadline(time.Now().Add(timeout)) // if it is closed, the read fails
		query, err := readMessage(c, func(bytes int) bool { return bytes <= maxQueryBytes })
		if err != nil {
			return
		}
		req := parseRequest(query, caller, false)
		if req == nil {
			continue
		}
		r.handle(ctx, req, func(wire []byte) { reply <- wire })
		select {
		case wire := <-reply:
			t.hold(len(wire))
			_ = c.SetWriteDeadline(time.Now().Add(writeTimeout)) // likewise
			message := net.Buffers{binary.BigEndian.AppendUint16(nil, uint16(len(wire))), wire}
			if _, err := message.WriteTo(c); err != nil {
				reset(c)
				return
			}
		case <-t.ctx.Done():
			return
		}
	}
}

// reset closes a connection, and discards what the kernel has for it.
func reset(c *net.TCPConn) {
	_, _ = c.SetLinger(0), c.Close() // it may be closed
}

func hasUnsent(c *net.TCPConn) bool {
	bytes := 0 // of a closed connection
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { bytes, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) })
	}
	return bytes > 0
}
