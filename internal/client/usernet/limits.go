package usernet

import (
	"context"
	"errors"
	"fmt"
	"math"

	"golang.org/x/sys/unix"
)

// RaiseLimits lets qemu take as many callers as the client allows. By itself, it listens with a backlog of 1, so a burst
// of callers waits for seconds. Each connection also takes a descriptor, of which qemu may have only 1,024.
func (f *Forwarder) RaiseLimits(ctx context.Context, pid int) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("open qemu's process: %w", err)
	}
	defer unix.Close(process)
	sockets, err := f.sockets(ctx) // qemu answers when it has its listeners
	if err != nil {
		return err
	}
	for _, s := range sockets {
		if s.state == listening && err == nil {
			err = raiseBacklog(process, s.fd)
		}
	}
	return errors.Join(err, raiseDescriptors(pid))
}

func raiseBacklog(process, fd int) error {
	own, err := unix.PidfdGetfd(process, fd, 0)
	if errors.Is(err, unix.EBADF) {
		return nil // the listener was for one connection
	} else if err != nil {
		return fmt.Errorf("get qemu's listener (pidfd_getfd): %w", err)
	}
	defer unix.Close(own)
	if listens, _ := unix.GetsockoptInt(own, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); listens != 1 {
		return nil // its number is another file's by now
	}
	return unix.Listen(own, math.MaxInt32) // the kernel lowers it to net.core.somaxconn
}

func raiseDescriptors(pid int) error {
	var limit unix.Rlimit
	err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit)
	if limit.Cur = limit.Max; err == nil {
		err = unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil)
	}
	if err != nil {
		return fmt.Errorf("raise qemu's limit of descriptors: %w", err)
	}
	return nil
}
