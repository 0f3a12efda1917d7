package logread

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dockerlog"
)

// Exporter writes the copies of logs that log agents read; see [logfiles.Log.Copy]. kubectl logs does not need them.
type Exporter struct {
	// Warn gets the first of a row of equal errors. The work is repeated each second.
	Warn func(logfiles.Log, error)

	active sync.Map // the logs for which Export runs
	// ended is held during the work on a log that has ended. A new agent can find thousands of them.
	ended sync.Mutex
}

// Export continues the copy of a log. It returns when the copy is complete, the log is deleted, or ctx ends. It returns
// at once if the log needs no copy, or another call works on it.
func (e *Exporter) Export(ctx context.Context, l logfiles.Log) {
	if !l.Local() {
		return
	}
	if _, busy := e.active.LoadOrStore(l, true); busy {
		return
	}
	defer e.active.Delete(l)
	for reported := ""; ; {
		err := e.try(ctx, l)
		if err == nil || errors.Is(err, fs.ErrNotExist) || ctx.Err() != nil {
			return
		}
		if err.Error() != reported {
			reported = err.Error()
			e.Warn(l, err)
		}
		timeutil.Sleep(ctx, time.Second)
	}
}

// exportPause is the shortest time between two writes for a container that writes many single lines.
const exportPause = 20 * time.Millisecond

func (e *Exporter) try(ctx context.Context, l logfiles.Log) error {
	engine := l.Origin() // Docker can still write after the end of the container
	ended := engine == "" || !exists(filepath.Dir(engine))
	if ended {
		e.ended.Lock()
		defer e.ended.Unlock()
	}
	to, err := openCopy(l)
	if err != nil {
		return err
	}
	defer to.close()
	files, err := openFiles(l, engine, !ended)
	if err != nil {
		return err
	}
	defer files.close()
	if to.source, err = files.resume(ctx, to.at); err != nil {
		return err
	}
	for f := files.next(); ; {
		rotated := files.hasNext() // if there is a next file, this one no longer grows
		if _, err := f.readRecords(ctx, to); err != nil {
			return err
		}
		switch err := to.flush(); {
		case err != nil:
			return err
		case rotated:
			f = files.next()
		case ended:
			return nil
		default:
			timeutil.Sleep(ctx, exportPause)
			if ended, err = files.awaitDocker(ctx); err != nil {
				return err
			}
		}
	}
}

// awaitDocker waits until the log may have changed, or Docker has removed the container.
func (s *files) awaitDocker(ctx context.Context) (removed bool, err error) {
	var again <-chan time.Time
	if !exists(s.engine) {
		if !exists(filepath.Dir(s.engine)) {
			return true, s.refresh()
		}
		again = time.After(100 * time.Millisecond) // inotify reports no removal of a directory with an open file
	}
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case <-s.changed:
	case <-again:
	}
	return false, nil
}

// resume skips what is before a position, and returns its file. That is nil if rotations have deleted it.
func (s *files) resume(ctx context.Context, at position) (*file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, f := range slices.Backward(s.waiting) {
		var first firstRecord
		_, err := f.readRecords(ctx, &first)
		if f.offset = 0; err != nil && !errors.Is(err, errLimit) {
			return nil, err
		}
		if err != nil && first.id == at.file {
			s.skipTo(i)
			f.offset = at.offset
			return f, nil
		}
	}
	return nil, nil
}

// firstRecord is a [recordSink] that finds the [fileID], and then fails with [errLimit].
type firstRecord struct{ id fileID }

func (*firstRecord) between(*file, bool) {}

func (r *firstRecord) take(_ *file, _ dockerlog.Record, stored []byte) error {
	r.id = idOf(stored)
	return errLimit
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
