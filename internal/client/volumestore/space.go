package volumestore

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// keepFreePercent is the part of the client's disk that sized volumes leave free. Below it, pods are evicted.
const keepFreePercent = 10

// reserving keeps two volumes from counting on the same free space.
var reserving sync.Mutex

// extend enlarges the image, and reserves the new blocks. In a sparse image on a full disk, a pod's writes would
// succeed and then be lost.
func (d lockedDisk) extend(size int64) error {
	reserving.Lock()
	defer reserving.Unlock()
	old, err := d.size()
	if err != nil {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(d.image(), &st); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	if room := (int64(st.Bavail) - int64(st.Blocks)*keepFreePercent/100) * int64(st.Bsize); size-old > room {
		return fmt.Errorf("%w: %d MiB are needed, and %d MiB are left above the %d %% that stay free",
			ErrNoSpace, (size-old)>>20, max(room, 0)>>20, keepFreePercent)
	}
	if err := d.allocate(old, size); err != nil {
		return errors.Join(err, os.Truncate(d.image(), old))
	}
	return nil
}

// fillHoles reserves the blocks that a tool has given back. That is how the tools write zeros to a file.
func (d lockedDisk) fillHoles(size int64) error { return d.allocate(0, size) }

func (d lockedDisk) allocate(from, to int64) error {
	// XFS wants as much free space as the range is long, even if the range has no hole.
	const step = 64 << 20
	f, err := os.OpenFile(d.image(), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	for ; from < to; from += step {
		if err := fallocate(f, from, min(from+step, to)); err != nil {
			return err
		}
	}
	return f.Sync()
}

func fallocate(f *os.File, from, to int64) error {
	for {
		switch err := unix.Fallocate(int(f.Fd()), 0, from, to-from); {
		case errors.Is(err, unix.EOPNOTSUPP):
			return errors.New("the Nomad client's file system cannot reserve space: keep its volumes on ext4 or XFS")
		case !errors.Is(err, unix.EINTR):
			return noSpace(os.NewSyscallError("fallocate", err))
		}
	}
}

// noSpace turns the kernel's errors for a full disk into [ErrNoSpace].
func noSpace(err error) error {
	if !errors.Is(err, ErrNoSpace) && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)) {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	return err
}
