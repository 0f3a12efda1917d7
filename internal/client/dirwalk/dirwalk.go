// Package dirwalk lets a walk through a directory tree do with a fixed number of descriptors, however deep a pod makes
// the tree. Below the first levels, only the current directory is open, and the walk returns through "..".
package dirwalk

import (
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

const (
	// OpenLevels is how many levels keep their descriptors while the walk is below them.
	OpenLevels = 32
	// batchBytes is how much of a directory is read at once. Each level keeps the names of one batch.
	batchBytes = 2048
)

// ErrMoved means that a writer has moved a directory while the walk was in it, so that there is no way back.
var ErrMoved = errors.New("a directory was moved during the walk")

// Stack has the directories from the top of a walk down to the current one. The zero value is empty.
type Stack struct {
	levels []level
	buffer [batchBytes]byte
}

type level struct {
	fd int // -1 while it is closed
	// The rest describes a closed directory.
	device, inode uint64
	flags         int
	offset        int64
}

// FD returns the descriptor of the current directory. It is valid until the next Push or Pop. It is -1 after
// [ErrMoved], until the walk is back at a level that has stayed open.
func (s *Stack) FD() int { return s.levels[len(s.levels)-1].fd }

// Depth returns how many levels the current directory is below the top.
func (s *Stack) Depth() int { return len(s.levels) - 1 }

// Push enters a directory that is open for reading: the top, or an entry of the current directory. The stack owns the
// descriptor, also after an error.
func (s *Stack) Push(fd int) error {
	if len(s.levels) > OpenLevels {
		if err := s.levels[len(s.levels)-1].suspend(); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
	}
	s.levels = append(s.levels, level{fd: fd})
	return nil
}

// Pop leaves the current directory.
func (s *Stack) Pop() error {
	left := s.levels[len(s.levels)-1]
	defer left.close()
	if s.levels = s.levels[:len(s.levels)-1]; len(s.levels) == 0 || s.FD() >= 0 {
		return nil
	}
	return s.levels[len(s.levels)-1].resume(left.fd)
}

// Close closes all directories.
func (s *Stack) Close() {
	for i := range s.levels {
		s.levels[i].close()
	}
	s.levels = nil
}

// Each calls visit with the name of each entry of the current directory, until visit fails. visit must leave each
// directory that it enters. The errors of the system pass through failed.
func (s *Stack) Each(visit func(name string) error, failed func(error) error) error {
	for s.FD() >= 0 {
		n, err := retry(func() (int, error) { return unix.Getdents(s.FD(), s.buffer[:]) })
		if err != nil {
			return failed(err)
		} else if n == 0 {
			return nil
		}
		_, _, names := unix.ParseDirent(s.buffer[:n], -1, nil)
		for i := 0; i < len(names) && s.FD() >= 0; i++ {
			if err := visit(names[i]); err != nil {
				return err
			}
		}
	}
	return failed(ErrMoved)
}

func (l *level) close() {
	if l.fd >= 0 {
		_ = unix.Close(l.fd) // nothing was written
		l.fd = -1
	}
}

func (l *level) suspend() (err error) {
	var st unix.Stat_t
	if err = unix.Fstat(l.fd, &st); err != nil {
		return err
	}
	if l.flags, err = unix.FcntlInt(uintptr(l.fd), unix.F_GETFL, 0); err != nil {
		return err
	}
	if l.offset, err = unix.Seek(l.fd, 0, io.SeekCurrent); err != nil {
		return err
	}
	l.device, l.inode = st.Dev, st.Ino
	l.close()
	return nil
}

// resume opens a directory again. It fails unless that is still the parent of child.
func (l *level) resume(child int) error {
	if child < 0 {
		return ErrMoved
	}
	fd, err := retry(func() (int, error) { return unix.Openat(child, "..", l.flags|unix.O_CLOEXEC, 0) })
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) {
		return ErrMoved
	} else if err != nil {
		return err
	}
	var st unix.Stat_t
	if l.fd, err = fd, unix.Fstat(fd, &st); err == nil && (st.Dev != l.device || st.Ino != l.inode) {
		err = ErrMoved
	}
	if err == nil {
		_, err = unix.Seek(fd, l.offset, io.SeekStart)
	}
	if err != nil {
		l.close()
	}
	return err
}

// retry repeats a call that a signal has interrupted, which happens on FUSE.
func retry(call func() (int, error)) (int, error) {
	for {
		if n, err := call(); !errors.Is(err, unix.EINTR) {
			return n, err
		}
	}
}
