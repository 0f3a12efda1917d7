package volumestore

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// diskReserve is the threshold of disk pressure on the file system of a directory.
type diskReserve struct {
	dir   string
	bytes int64
}

// reserve is nil while the threshold is unknown.
var reserve atomic.Pointer[diskReserve]

// SetReserve tells the stores of this process below how many available bytes in dir the client has disk pressure.
func SetReserve(dir string, bytes int64) { reserve.Store(&diskReserve{dir, bytes}) }

// keepFree returns how much of the disk of a file sized volumes leave free. It is above the threshold for evictions. A
// disk that has only the volumes has no such threshold.
func keepFree(file string, total int64) int64 {
	least := min(total/100*15, 8<<30)
	var own, watched unix.Stat_t
	r := reserve.Load()
	if r == nil || unix.Stat(file, &own) == nil && unix.Stat(r.dir, &watched) == nil && own.Dev != watched.Dev {
		return least
	}
	return max(least, r.bytes+r.bytes/8)
}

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
	free, keep := int64(st.Bavail)*int64(st.Bsize), keepFree(d.image(), int64(st.Blocks)*int64(st.Bsize))
	if size-old > free-keep {
		return fmt.Errorf("%w: the volume needs %d MiB, and %d of the free %d MiB must stay free",
			ErrNoSpace, (size-old)>>20, min(keep, free)>>20, free>>20)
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
