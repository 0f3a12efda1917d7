package logread

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
)

// criCopy is a [recordSink] that writes the copy of a log in the CRI's format.
//
// Each of Docker's files gives one file of the copy, whose bytes depend on nothing else. So after a crash or on a full
// disk, the work is repeated from the saved position, without the bytes that the copy already has. A log agent then
// sees no line twice, and no file that shrinks.
type criCopy struct {
	log logfiles.Log
	// file is the newest file of the copy. state has the position, and its lock keeps a second agent out.
	file, state *os.File
	// source is the file of Docker that belongs to it.
	source *file
	// at is the position after pending, and saved is the one in state.
	at, saved position
	pending   []byte
	// present is how many of the next bytes the copy already has.
	present int64
}

// position says that the first offset bytes of one of Docker's files give the first size bytes of the copy.
type position struct {
	file         fileID
	offset, size int64
}

// positionFormat has a fixed width, so that a new position needs no room on the disk.
const positionFormat = "%016x %016x %016x\n"

// fileID is the hash of the first record of a file, which has the time in nanoseconds. Inodes are used again.
type fileID uint64

func idOf(firstRecord []byte) fileID {
	h := fnv.New64a()
	_, _ = h.Write(firstRecord) // it never fails
	return fileID(h.Sum64())
}

func openCopy(l logfiles.Log) (*criCopy, error) {
	c := &criCopy{log: l}
	if err := l.WhileExists(c.open); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *criCopy) open() (err error) {
	if c.state, err = os.OpenFile(c.log.CopyPosition(), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return err
	}
	if err := filelock.Flock(c.state, unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("lock %s: %w", c.state.Name(), err)
	}
	if _, err := fmt.Fscanf(c.state, positionFormat, &c.saved.file, &c.saved.offset, &c.saved.size); err != nil {
		c.saved = position{} // the file is new, or a power cut has damaged it
	}
	c.at = c.saved
	switch info, err := os.Stat(c.log.Copy()); {
	case errors.Is(err, fs.ErrNotExist): // a rotation has stopped halfway
		c.at.size = 0
	case err != nil:
		return err
	case info.Size() < c.at.size: // after a power cut
		c.at.offset, c.at.size, c.present = 0, 0, info.Size()
	default:
		c.present = info.Size() - c.at.size
	}
	return c.create()
}

func (c *criCopy) create() (err error) {
	c.file, err = os.OpenFile(c.log.Copy(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
	return err
}

func (c *criCopy) close() { _, _ = c.file.Close(), c.state.Close() } // each write has reported its error

// between adds no notice of a gap: a log store gets only what the container has written.
func (*criCopy) between(*file, bool) {}

func (c *criCopy) take(f *file, r dockerlog.Record, stored []byte) error {
	if f != c.source {
		if err := c.log.WhileExists(func() error { return c.rotate(idOf(stored)) }); err != nil {
			return err
		}
		c.source = f
	}
	tag, before := " F ", len(c.pending)
	if r.Partial {
		tag = " P "
	}
	c.pending = append(r.Time.AppendFormat(c.pending, time.RFC3339Nano), ' ')
	c.pending = append(append(append(append(c.pending, r.Stream...), tag...), r.Text...), '\n')
	c.at.offset, c.at.size = f.offset+int64(len(stored)), c.at.size+int64(len(c.pending)-before)
	if len(c.pending) < window {
		return nil
	}
	return c.write()
}

// rotate begins the copy of the next file. Nothing may be pending.
func (c *criCopy) rotate(next fileID) error {
	size, err := c.file.Seek(0, io.SeekEnd)
	if err == nil && size > 0 {
		err = os.Rename(c.log.Copy(), c.log.Copy()+logfiles.OlderExt)
	}
	if err != nil {
		return err
	}
	c.at, c.present = position{file: next}, 0
	if err := errors.Join(c.save(), c.file.Close()); err != nil {
		return err
	}
	return c.create()
}

func (c *criCopy) write() error {
	skipped := min(c.present, int64(len(c.pending)))
	c.present -= skipped
	_, err := c.file.Write(c.pending[skipped:])
	c.pending = c.pending[:0]
	return err
}

// flush writes what is pending, and frees its buffer.
func (c *criCopy) flush() error {
	if len(c.pending) > 0 {
		if err := c.write(); err != nil {
			return err
		}
	}
	c.pending = nil
	return c.save()
}

func (c *criCopy) save() error {
	if c.at == c.saved {
		return nil
	}
	c.saved = c.at
	_, err := c.state.WriteAt(fmt.Appendf(nil, positionFormat, c.at.file, c.at.offset, c.at.size), 0)
	return err
}
