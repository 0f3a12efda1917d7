package logread

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
)

// file is one file of a log.
type file struct {
	*os.File
	info fs.FileInfo
	// The reader is at offset, and stops at limit. lastGap is the offset of the last reported [logfiles.GapAt].
	offset, limit, lastGap int64
	// afterGap is true if the file before may have been skipped.
	afterGap bool
}

func openFile(path string) (*file, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &file{File: f, info: info, limit: math.MaxInt64, lastGap: -1}, nil
}

func (f *file) is(other *file) bool {
	return f != nil && other != nil && os.SameFile(f.info, other.info)
}

func (f *file) close() {
	if f != nil {
		_ = f.Close() // nothing was written
	}
}

// maxWaiting is how many files a slow follower keeps open besides the one that it reads. They may be deleted, and
// still take space.
const maxWaiting = 2

// files has the open files of a log. For a follower, it opens each new one at once, because a rotation or the end of
// the pod may delete it before the follower gets there.
type files struct {
	log logfiles.Log
	// engine is Docker's file, or empty.
	engine  string
	watcher *dirwatch.Watch
	// changed gets a value when a file may have changed.
	changed chan struct{}

	mu      sync.Mutex
	current *file
	waiting []*file
	// newest is the last file that was added. It is nil after [files.close].
	newest *file
	// replaced describes the file before it, as it ended.
	replaced fs.FileInfo
}

func openFiles(l logfiles.Log, engine string, follow bool) (*files, error) {
	s := &files{log: l, engine: engine, changed: make(chan struct{}, 1)}
	older, newest, err := s.openPair()
	if err != nil {
		return nil, err
	}
	if s.waiting, s.newest = []*file{newest}, newest; older != nil {
		s.waiting, s.replaced = []*file{older, newest}, older.info
	}
	if follow {
		if err := s.watch(); err != nil {
			s.close()
			return nil, fmt.Errorf("watch the log: %w", err)
		}
	}
	return s, nil
}

// openPair opens the newest file, and the one before it if that exists.
func (s *files) openPair() (older, newest *file, err error) {
	for tries := 3; ; tries-- {
		if older, newest, err = s.tryPair(); err != nil {
			return nil, nil, err
		}
		if now, err := os.Stat(newest.Name()); err == nil && os.SameFile(now, newest.info) && !older.is(newest) {
			return older, newest, nil
		}
		if older.close(); tries == 0 { // a rotation came in between, or has stopped halfway
			return nil, newest, nil
		}
		newest.close()
	}
}

// tryPair prefers Docker's names, because the hard links follow a rotation later.
func (s *files) tryPair() (older, newest *file, err error) {
	older, newest, err = openBoth([]string{s.engine}, s.engine+logfiles.OlderExt, s.log.Older())
	if !errors.Is(err, fs.ErrNotExist) {
		return older, newest, err
	}
	err = s.log.Locked(func() (err error) { // the two links move one after the other
		// The last name is for a VM's log in the middle of a rotation.
		older, newest, err = openBoth([]string{s.log.Kept(), string(s.log), s.log.Older()}, s.log.Older())
		return err
	})
	return older, newest, err
}

// openBoth opens the first file of each list that exists. The older one may be missing.
func openBoth(newestNames []string, olderNames ...string) (older, newest *file, err error) {
	if newest, err = openFirst(newestNames...); err != nil {
		return nil, nil, err
	}
	if older, err = openFirst(olderNames...); err != nil && !errors.Is(err, fs.ErrNotExist) {
		newest.close()
		return nil, nil, err
	}
	return older, newest, nil
}

// openFirst opens the first file that exists.
func openFirst(paths ...string) (f *file, err error) {
	for _, path := range paths {
		if f, err = openFile(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return f, err
}

func (s *files) watch() (err error) {
	s.watcher, err = dirwatch.New(filepath.Dir(cmp.Or(s.engine, string(s.log))))
	switch {
	case errors.Is(err, fs.ErrNotExist): // nothing is written any more
	case err != nil:
		return err
	default:
		go s.follow()
	}
	return s.refresh()
}

func (s *files) follow() {
	for range s.watcher.Changed() {
		if s.watcher.EntriesChanged() {
			_ = s.refresh() // the reader repeats this before it ends
		}
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
}

// refresh adds the files that rotations have created.
func (s *files) refresh() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest == nil {
		return nil
	}
	older, newest, err := s.openPair()
	switch {
	case errors.Is(err, fs.ErrNotExist): // the log was deleted
		return nil
	case err != nil:
		return err
	case newest.is(s.newest) || s.isLink(newest) && s.isBehind(newest):
		older.close()
		newest.close()
		return nil
	case older.is(s.newest) && s.isLink(older) == s.isLink(newest):
		older.close()
	case older == nil || s.isLink(older) && (!s.isLink(newest) || s.isBehind(older)):
		older.close()
		newest.afterGap = true
	default:
		older.afterGap = true
		s.add(older)
	}
	s.add(newest)
	return nil
}

// isLink reports whether a file of Docker was opened by a hard link.
func (s *files) isLink(f *file) bool { return s.engine != "" && !strings.HasPrefix(f.Name(), s.engine) }

// isBehind reports whether a hard link may lead to an earlier file than the newest one.
func (s *files) isBehind(link *file) bool {
	if _, err := os.Stat(filepath.Dir(s.engine)); err == nil && s.log.Engine() != "" {
		return true // Docker is in the middle of a rotation
	}
	if s.replaced == nil {
		return false
	}
	// A new file can have the inode of a deleted one.
	changed := link.info.ModTime().Compare(s.replaced.ModTime())
	return changed < 0 || changed == 0 && os.SameFile(s.replaced, link.info) && s.replaced.Size() == link.info.Size()
}

func (s *files) add(f *file) {
	s.replaced, _ = s.newest.Stat() // nil after an error
	s.waiting, s.newest = append(s.waiting, f), f
	if s.current != nil && len(s.waiting) > maxWaiting {
		s.waiting[0].close()
		s.waiting = s.waiting[1:]
		s.waiting[0].afterGap = true
	}
}

func (s *files) hasNext() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiting) > 0
}

// next closes the current file, and returns the one after it.
func (s *files) next() *file {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.close()
	s.current, s.waiting = s.waiting[0], s.waiting[1:]
	return s.current
}

// seekTail skips all but the last records, unless their number is nil. whole is true if the log has too few. Without a
// watcher, later records are skipped, too.
func (s *files) seekTail(records *int64) (whole bool, err error) {
	if records == nil {
		return true, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	left, seek := *records, (*file).seekTail
	if s.log.Local() {
		seek = (*file).seekLocalTail
	}
	for i, f := range slices.Backward(s.waiting) {
		if left, err = seek(f, left, s.watcher == nil); err != nil {
			return false, err
		}
		if left == 0 {
			s.skipTo(i)
			return false, nil
		}
	}
	return true, nil
}

// skipTo closes the waiting files before one of them. The caller holds the lock.
func (s *files) skipTo(i int) {
	for _, skipped := range s.waiting[:i] {
		skipped.close()
	}
	s.waiting = s.waiting[i:]
}

// seekTail moves the offset before the last records, and returns how many the file lacks. As in the kubelet, an
// incomplete one does not count.
func (f *file) seekTail(records int64, freeze bool) (lacking int64, err error) {
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	block := make([]byte, 32<<10)
	for size := end; end > 0; {
		start := max(0, end-int64(len(block)))
		n, err := f.ReadAt(block[:end-start], start)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if freeze && end == size && n > 0 && block[n-1] == '\n' {
			f.limit = size
		}
		for i := n - 1; i >= 0; i-- {
			if block[i] != '\n' {
				continue
			}
			if records == 0 {
				f.offset = start + int64(i) + 1
				return 0, nil
			}
			records--
		}
		end = start
	}
	return records, nil
}

func (s *files) close() {
	if s.watcher != nil {
		s.watcher.Close()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range append(s.waiting, s.current) {
		f.close()
	}
	s.current, s.waiting, s.newest = nil, nil, nil
}
