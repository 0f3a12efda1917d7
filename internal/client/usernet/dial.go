package usernet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
)

// A Conn is a connection that qemu passes on to its guest.
type Conn struct {
	*net.TCPConn
	forwarder *Forwarder
	to        netip.AddrPort
	accepted  bool
}

// Dial connects to any port of the guest. to has the pod's address, or a loopback address. For a listed port, Dial needs
// no monitor, and does not wait for the guest; see [Conn.Accepted].
func (f *Forwarder) Dial(ctx context.Context, pod *netdial.Namespace, to netip.AddrPort) (*Conn, error) {
	// qemu does not list the callers of its connections. So each one goes to a loopback address of its own.
	n := rand.Uint32()
	via := &net.TCPAddr{IP: net.IPv4(127, 128|byte(n>>16), byte(n>>8), byte(n)&^1), Port: int(to.Port())}
	listed := slices.Contains(f.listed, strconv.Itoa(via.Port))
	if !listed {
		if err := pod.Do(func() error { return choosePort(via) }); err != nil {
			return nil, err
		}
		defer func() { go f.removeListener(context.WithoutCancel(ctx), via) }()
		if err := f.qemu.Listen(ctx, via, to.Port()); err != nil {
			return nil, fmt.Errorf("forward port %d of the VM: %w", to.Port(), err)
		}
	}
	var dialer net.Dialer
	if a := to.Addr(); a.Is4() && a.IsGlobalUnicast() {
		dialer.LocalAddr = &net.TCPAddr{IP: a.AsSlice()} // the guest sees it as the caller
	}
	conn, err := pod.Dial(func() (net.Conn, error) { return dialer.DialContext(ctx, "tcp4", via.String()) })
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return nil, dialError(to, failed.Err)
	} else if err != nil {
		return nil, err
	}
	c := &Conn{TCPConn: conn.(*net.TCPConn), forwarder: f, to: to}
	if !listed { // the listener must stay until qemu has taken the connection
		if err := c.Accepted(ctx); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// choosePort sets a port that is free. qemu has no privileges, so it cannot listen on each port of the guest.
func choosePort(address *net.TCPAddr) error {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: address.IP})
	if err != nil {
		return err
	}
	address.Port = l.Addr().(*net.TCPAddr).Port
	return l.Close()
}

func (f *Forwarder) removeListener(ctx context.Context, at *net.TCPAddr) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_ = f.qemu.StopListening(ctx, at) // otherwise, it ends with qemu
}

// Accepted waits until the guest has accepted the connection. Call it before the first write. The error is a
// [net.OpError], unless the guest's answer is unknown.
func (c *Conn) Accepted(ctx context.Context) error {
	address := c.RemoteAddr().String()
	isOurs := func(s monitor.Socket) bool { return s.Address == address && s.State != monitor.Listening }
	for pause := 2 * time.Millisecond; !c.accepted; pause = min(2*pause, 100*time.Millisecond) {
		timeutil.Sleep(ctx, pause)
		// Before the table, which also lacks a connection that qemu has yet to take.
		data, closed := c.peek()
		if c.accepted = data; data {
			break
		}
		sockets, err := c.forwarder.qemu.Sockets(ctx)
		switch i := slices.IndexFunc(sockets, isOurs); {
		case i >= 0 && sockets[i].State != monitor.Unanswered: // also if the guest has closed its side
			c.accepted = true
		case ctx.Err() != nil:
			return dialError(c.to, os.ErrDeadlineExceeded)
		case err != nil:
			return fmt.Errorf("ask qemu for the connection to port %d: %w", c.to.Port(), err)
		case closed:
			return dialError(c.to, os.NewSyscallError("connect", unix.ECONNREFUSED))
		}
	}
	return nil
}

// peek reports whether a read would return data, or the end of the connection.
func (c *Conn) peek() (data, closed bool) {
	raw, err := c.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
			data, closed = n > 0, n <= 0 && !errors.Is(err, unix.EAGAIN)
		})
	}
	return data, closed || err != nil
}

// dialError returns the error that a container's port would give.
func dialError(to netip.AddrPort, err error) error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
}
