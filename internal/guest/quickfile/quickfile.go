// Package quickfile reads and writes files that do not block, without telling Go's scheduler.
//
// In an emulated guest, each system call takes so long that the scheduler would give the processor to another thread.
// Those switches cost more than the data.
package quickfile

import (
	"cmp"
	"io"
	"os"
	"syscall"
	"unsafe"
)

// File is a pipe, a terminal or a port in non-blocking mode. Deadlines and Close of the [os.File] apply.
type File struct{ *os.File }

// Read implements [io.Reader].
func (f File) Read(buf []byte) (int, error) { return f.ReadOrWait(buf, false) }

// ReadOrWait is [File.Read]. With waitAtEnd, it waits for data instead of returning [io.EOF].
func (f File) ReadOrWait(buf []byte, waitAtEnd bool) (n int, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	waitErr := raw.Read(func(fd uintptr) (done bool) {
		n, err = call(syscall.SYS_READ, fd, buf)
		return err != syscall.EAGAIN && (err != nil || n > 0 || !waitAtEnd)
	})
	if err = cmp.Or(waitErr, err); err == nil && n == 0 {
		err = io.EOF
	}
	return n, err
}

// Write implements [io.Writer].
func (f File) Write(data []byte) (written int, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	waitErr := raw.Write(func(fd uintptr) (done bool) {
		for err = nil; err == nil && written < len(data); {
			var n int
			n, err = call(syscall.SYS_WRITE, fd, data[written:])
			written += n
		}
		return err != syscall.EAGAIN
	})
	return written, cmp.Or(waitErr, err)
}

func call(number, fd uintptr, buf []byte) (int, error) {
	for {
		n, _, errno := syscall.RawSyscall(number, fd, uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)))
		switch errno {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		default:
			return 0, errno
		}
	}
}
