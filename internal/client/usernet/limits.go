package usernet

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// RaiseBacklogs lets qemu take as many callers as the client allows. By itself, it listens with a backlog of 1, so a burst
// of callers waits for seconds.
func (f *Forwarder) RaiseBacklogs(ctx context.Context, pid int) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("open qemu's process: %w", err)
	}
	defer unix.Close(process)
	// qemu answers when it has its listeners. With a small CPU limit, it needs long to create its monitor.
	sockets, err := f.qemu.Sockets(ctx)
	for pause := time.Second; err != nil; pause *= 2 {
		if !timeutil.Sleep(ctx, pause) {
			return err
		}
		sockets, err = f.qemu.Sockets(ctx)
	}
	for _, s := range sockets {
		if s.State == monitor.Listening && err == nil {
			err = raiseBacklog(process, s.FD)
		}
	}
	return err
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

// RaiseDescriptors gives qemu its hard limit of descriptors, because each connection takes one. Call it while qemu is
// still root. Later, it would need CAP_SYS_RESOURCE.
func RaiseDescriptors(pid int) error {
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
