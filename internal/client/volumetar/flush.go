package volumetar

import (
	"sync"

	"golang.org/x/sys/unix"
)

// A flusher lets the disk work on a large file while more of it arrives. The last sync reports the errors.
type flusher struct {
	busy    sync.Mutex
	flushed int64
}

// reached never waits, although the system call does when the disk is busy.
func (f *flusher) reached(fd int, offset int64) {
	from, to := f.flushed, offset/stride*stride
	if to > from && f.busy.TryLock() {
		f.flushed = to
		go func() {
			defer f.busy.Unlock()
			_ = unix.SyncFileRange(fd, from, to-from, unix.SYNC_FILE_RANGE_WRITE)
		}()
	}
}

// close closes the file when the flusher no longer uses it.
func (f *flusher) close(fd int) error {
	f.busy.Lock()
	defer f.busy.Unlock()
	return unix.Close(fd)
}
