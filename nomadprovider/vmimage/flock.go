package vmimage

import (
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// lockUnused opens a file with an exclusive lock. It returns nil if the file is in use. A file is in use if it has a
// flock or an open file description (OFD) lock. qemu takes OFD locks on its images (block/file-posix.c).
func lockUnused(path string) *os.File {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	other := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	if filelock.Flock(f, unix.LOCK_EX|unix.LOCK_NB) == nil &&
		unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &other) == nil && other.Type == unix.F_UNLCK {
		return f
	}
	f.Close()
	return nil
}

// OpenLocked opens an image with a shared lock, which prevents its eviction until the file is closed. If the image is
// being evicted, OpenLocked blocks briefly and then fails with [fs.ErrNotExist].
func OpenLocked(path string) (*os.File, error) {
	for {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		if err := filelock.Flock(f, unix.LOCK_SH); err != nil {
			f.Close()
			return nil, err
		}
		// Check that the path still names the locked file. It may have been deleted or replaced before the lock was
		// taken.
		locked, err := f.Stat()
		if err == nil {
			var current os.FileInfo
			if current, err = os.Stat(path); err == nil && os.SameFile(locked, current) {
				return f, nil
			}
		}
		f.Close()
		if err != nil {
			return nil, err
		}
	}
}
