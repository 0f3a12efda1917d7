// Package fdsock has Unix sockets that pass files. It is for the programs that must be static, and so cannot import net.
package fdsock

import (
	"cmp"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// maxFiles is how many files a message can have.
const maxFiles = 4

// A Socket has the deadlines and the Close of its file.
type Socket struct{ *os.File }

// Adopt takes a descriptor that this process has inherited.
func Adopt(fd int) Socket {
	unix.CloseOnExec(fd)
	_ = unix.SetNonblock(fd, true) // with an invalid descriptor, the first use fails
	return Socket{os.NewFile(uintptr(fd), "socket")}
}

// open creates a socket of a kind such as SOCK_STREAM.
func open(path string, kind int, prepare func(int, unix.Sockaddr) error) (Socket, error) {
	fd, err := unix.Socket(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return Socket{}, err
	}
	if err := prepare(fd, &unix.SockaddrUnix{Name: path}); err != nil {
		_ = unix.Close(fd) // nothing was written
		return Socket{}, &os.PathError{Op: "open socket", Path: path, Err: err}
	}
	return Adopt(fd), nil
}

// Listen creates a socket at a path that must not exist.
func Listen(path string, kind int) (Socket, error) {
	return open(path, kind, func(fd int, at unix.Sockaddr) error {
		return cmp.Or(unix.Bind(fd, at), unix.Listen(fd, unix.SOMAXCONN))
	})
}

// Dial never waits. It fails if the listener has too many callers.
func Dial(path string, kind int) (Socket, error) { return open(path, kind, unix.Connect) }

// Pair returns both ends of a new connection.
func Pair(kind int) (a, b Socket, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return a, b, err
	}
	return Adopt(fds[0]), Adopt(fds[1]), nil
}

// retry calls f whenever the socket is ready, until it has no reason to wait.
func (s Socket) retry(write bool, f func(fd int) error) error {
	raw, err := s.SyscallConn()
	if err != nil {
		return err
	}
	wait := raw.Read
	if write {
		wait = raw.Write
	}
	waitErr := wait(func(fd uintptr) bool {
		for err = f(int(fd)); err == unix.EINTR; {
			err = f(int(fd))
		}
		return err != unix.EAGAIN
	})
	return cmp.Or(waitErr, err)
}

// Accept waits for a connection.
func (s Socket) Accept() (conn Socket, err error) {
	err = s.retry(false, func(fd int) error {
		accepted, _, err := unix.Accept4(fd, unix.SOCK_CLOEXEC)
		if err == nil {
			conn = Adopt(accepted)
		}
		return err
	})
	return conn, err
}

// Send sends a message with copies of the files.
func (s Socket) Send(data []byte, files ...*os.File) error {
	var fds []int
	var rights []byte
	for _, f := range files {
		fds = append(fds, int(f.Fd()))
		rights = unix.UnixRights(fds...)
	}
	return s.retry(true, func(fd int) error { return unix.Sendmsg(fd, data, rights, nil, unix.MSG_NOSIGNAL) })
}

// Receive returns the next message, or [io.EOF].
func (s Socket) Receive(buf []byte) (data []byte, files []*os.File, err error) {
	control := make([]byte, unix.CmsgSpace(4*maxFiles))
	var n, used int
	err = s.retry(false, func(fd int) (err error) {
		n, used, _, _, err = unix.Recvmsg(fd, buf, control, unix.MSG_CMSG_CLOEXEC)
		return err
	})
	if err != nil {
		return nil, nil, err
	} else if n == 0 {
		return nil, nil, io.EOF
	}
	messages, err := unix.ParseSocketControlMessage(control[:used])
	for _, m := range messages {
		fds, _ := unix.ParseUnixRights(&m) // another kind of message has none
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "received"))
		}
	}
	return buf[:n], files, err
}

// AcceptTerminal returns the terminal that an OCI runtime sends to its --console-socket.
func (s Socket) AcceptTerminal() (*os.File, error) {
	conn, err := s.Accept()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	_, files, err := conn.Receive(make([]byte, unix.PathMax))
	if len(files) != 1 {
		return nil, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return Pollable(files[0])
}

// Pollable replaces a file by one whose reads and writes have deadlines, and end with Close. All other holders of the
// open file then have it in non-blocking mode, too.
func Pollable(f *os.File) (*os.File, error) {
	defer f.Close()
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return Adopt(fd).File, nil
}

// CloseWrite ends the output of a stream.
func (s Socket) CloseWrite() error {
	return s.retry(true, func(fd int) error { return unix.Shutdown(fd, unix.SHUT_WR) })
}
