package resolver

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	// ownSockets is how many callers can have a socket of their own.
	ownSockets = 128
	// socketIdle is how long a socket must be unused before another caller can get it.
	socketIdle = time.Second
	// udpBuffer is Linux's default limit for a receive buffer. The kernel doubles it, which is room for 400 queries.
	udpBuffer = 208 << 10
)

// udpServer gives each caller a socket, so that a flood overflows only its own buffers in the kernel. All sockets have
// the same address (SO_REUSEPORT), and a filter selects one by the source of the packet. The first socket gets the
// packets of callers that have none yet. Only its reader changes the list.
type udpServer struct {
	resolver *Resolver
	started  time.Time
	// sockets has the kernel's order. None is closed before the end, which would change that order and lose packets.
	sockets []*udpSocket
}

type udpSocket struct {
	conn   *net.UDPConn
	raw    syscall.RawConn
	caller netip.Addr
	// used is the time of the last query, as a duration since the server's start.
	used atomic.Int64
}

// A socketOption is a call of setsockopt(2).
type socketOption struct{ level, name, value int }

// listenWith returns a configuration for sockets with the options. They can bind an address that the machine lacks.
func listenWith(options ...socketOption) *net.ListenConfig {
	options = append(options, socketOption{unix.IPPROTO_IP, unix.IP_FREEBIND, 1})
	return &net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) {
			for _, o := range options {
				err = cmp.Or(err, unix.SetsockoptInt(int(fd), o.level, o.name, o.value))
			}
		})
		return cmp.Or(controlErr, err)
	}}
}

func (r *Resolver) serveUDP(ctx context.Context, address string) error {
	s := &udpServer{resolver: r, started: time.Now()}
	first, err := s.listen(ctx, address)
	if err != nil {
		return err
	}
	if err := s.steer(); err != nil {
		_ = first.conn.Close()
		return err
	}
	go s.read(ctx, first, func(caller netip.Addr) *udpSocket { return s.socketFor(ctx, caller) })
	return nil
}

func (s *udpServer) listen(ctx context.Context, address string) (*udpSocket, error) {
	c, err := listenWith(socketOption{unix.SOL_SOCKET, unix.SO_REUSEPORT, 1},
		socketOption{unix.IPPROTO_IP, unix.IP_PKTINFO, 1},
		socketOption{unix.SOL_SOCKET, unix.SO_RCVBUF, udpBuffer}).ListenPacket(ctx, "udp4", address)
	if err != nil {
		return nil, err
	}
	socket := &udpSocket{conn: c.(*net.UDPConn)}
	if socket.raw, err = socket.conn.SyscallConn(); err != nil {
		_ = c.Close()
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() }) // it may be closed
	s.sockets = append(s.sockets, socket)
	return socket, nil
}

// steer writes the filter, which returns the index of a socket. See SO_ATTACH_REUSEPORT_CBPF in socket(7).
func (s *udpServer) steer() (err error) {
	const sourceAddress = 1<<32 - 0x100000 + 12 // SKF_NET_OFF, and the offset in the IP header
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: sourceAddress}}
	for i, socket := range s.sockets {
		if socket.caller.Is4() {
			filter = append(filter,
				unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: binary.BigEndian.Uint32(socket.caller.AsSlice()), Jf: 1},
				unix.SockFilter{Code: unix.BPF_RET, K: uint32(i)})
		}
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: 0})
	controlErr := s.sockets[0].raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_REUSEPORT_CBPF,
			&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	})
	return cmp.Or(controlErr, err)
}

// socketFor returns the caller's own socket, or the first one if none is free.
func (s *udpServer) socketFor(ctx context.Context, caller netip.Addr) *udpSocket {
	first, own := s.sockets[0], s.sockets[1:]
	if i := slices.IndexFunc(own, func(socket *udpSocket) bool { return socket.caller == caller }); i >= 0 {
		return own[i]
	}
	var free *udpSocket
	var err error
	if len(own) == ownSockets {
		free = slices.MinFunc(own, func(a, b *udpSocket) int { return cmp.Compare(a.used.Load(), b.used.Load()) })
		if time.Since(s.started)-time.Duration(free.used.Load()) < socketIdle {
			return first
		}
	} else if free, err = s.listen(ctx, first.conn.LocalAddr().String()); err == nil {
		go s.read(ctx, free, func(netip.Addr) *udpSocket { return free })
	}
	if err == nil {
		free.caller = caller
		err = s.steer()
	}
	if err != nil {
		s.resolver.failures.Do(func() { s.resolver.log.Warn("a caller gets no DNS socket of its own", "error", err) })
		return first
	}
	return free
}

// read serves a socket until it is closed. replyVia returns the socket for the answers to a caller.
func (s *udpServer) read(ctx context.Context, socket *udpSocket, replyVia func(caller netip.Addr) *udpSocket) {
	buffer, control := make([]byte, maxQueryBytes), ipv4.NewControlMessage(ipv4.FlagDst)
	for {
		n, controlBytes, _, from, err := socket.conn.ReadMsgUDPAddrPort(buffer, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		var received ipv4.ControlMessage
		if err != nil || received.Parse(control[:controlBytes]) != nil {
			continue
		}
		caller := from.Addr().Unmap()
		via := replyVia(caller)
		via.used.Store(int64(time.Since(s.started)))
		if req := parseRequest(buffer[:n], caller, true); req != nil {
			s.resolver.handle(ctx, req, func(wire []byte) { via.send(wire, received.Dst, from) })
		}
	}
}

// send drops the answer if the send buffer is full, as it is when the caller does not answer ARP requests.
func (socket *udpSocket) send(wire []byte, from net.IP, to netip.AddrPort) {
	control := (&ipv4.ControlMessage{Src: from}).Marshal()
	_ = socket.raw.Control(func(fd uintptr) { // the client retries if it gets no answer
		_ = unix.Sendmsg(int(fd), wire, control, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}, 0)
	})
}
