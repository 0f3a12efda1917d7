// Package diskusage measures directories that a pod controls. It follows no symbolic link, enters no mount, and opens
// only directories. Its time is linear, and its memory and descriptors are bounded. Paths may be longer than the
// kernel's limit.
//
// It does not use package safedir, which cannot return from a directory to a parent that it has closed.
package diskusage

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// MaxDepth is how many levels of directories a tree may have below its top.
	MaxDepth = 4096
	// timeout limits the measurement of one tree, so that it cannot hide the others.
	timeout = time.Minute
	// manyEntries is the size from which a timeout is the fault of the tree, and not of a stalled disk.
	manyEntries = 1_000_000
	// openLevels is how many levels keep their descriptors while the walk is below them.
	openLevels = 32
	// batchBytes is how much of a directory is read at once.
	batchBytes = 2048
)

// LimitError says which limit of the measurement a tree exceeds.
type LimitError string

func (e LimitError) Error() string { return string(e) }

// The values of [LimitError].
const (
	ErrTooDeep LimitError = "its directories exceed the limit of 4096 levels"
	ErrTooMany LimitError = "it has more than 1000000 files, and counting them exceeds the limit of one minute"
)

// Usage is what a tree occupies on the file system with the number Device.
type Usage struct {
	Device        uint64
	Bytes, Inodes int64
}

// Of measures a directory as du does, without the entries of its top that are in skip. It follows the links in the path
// itself. A missing directory is empty. After an error, the result has all that could be counted.
func Of(ctx context.Context, path string, skip ...string) (Usage, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return Usage{}, unlessChanged(err)
	}
	top := &directory{fd: fd}
	defer top.close()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return Usage{}, err
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	w := walk{Usage: Usage{st.Dev, st.Blocks * 512, 1}, skip: skip, linked: map[uint64]struct{}{}}
	w.list(limited, top)
	if limited.Err() != nil && ctx.Err() == nil && w.entries > manyEntries {
		w.limit = ErrTooMany
	}
	return w.Usage, cmp.Or(w.limit, w.err, limited.Err())
}

// Errors has the errors of [OfEach], by the name of the subdirectory.
type Errors map[string]error

func (e Errors) Error() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(e)) {
		all = append(all, name+": "+e[name].Error())
	}
	return strings.Join(all, "; ")
}

// OfEach measures each subdirectory of a directory that pods cannot write, and also returns the sum of their inodes.
// If some cannot be measured, the error is an [Errors], and the results for the others are complete.
func OfEach(ctx context.Context, path string) (each map[string]Usage, inodes int64, _ error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, 0, unlessChanged(err)
	}
	each, failed := map[string]Usage{}, Errors{}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		u, err := Of(ctx, filepath.Join(path, e.Name()))
		if each[e.Name()], inodes = u, inodes+u.Inodes; err != nil {
			failed[e.Name()] = err
		}
	}
	if len(failed) > 0 {
		return each, inodes, failed
	}
	return each, inodes, nil
}

// walk is the measurement of one tree.
type walk struct {
	Usage
	skip []string
	// linked has the inodes with several names that are already counted. Beyond manyEntries, each name counts.
	linked  map[uint64]struct{}
	entries int
	// limit is the exceeded limit, and err the first other error. The walk continues after both.
	limit, err error
	buffer     [batchBytes]byte
}

// directory is one level of a walk.
type directory struct {
	fd    int // -1 while it is closed
	depth int
	inode uint64
}

func (d *directory) close() {
	if d.fd >= 0 {
		_ = unix.Close(d.fd) // nothing was written
		d.fd = -1
	}
}

// ok records an error, and reports whether there was none.
func (w *walk) ok(err error) bool {
	w.err = cmp.Or(w.err, unlessChanged(err))
	return err == nil
}

// open opens d by its name in another directory. It fails if that name now belongs to something else.
func (w *walk) open(d, from *directory, name string) bool {
	fd, err := unix.Openat(from.fd, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if !w.ok(err) {
		return false
	}
	var st unix.Stat_t
	if d.fd = fd; !w.ok(unix.Fstat(fd, &st)) || st.Dev != w.Device || st.Ino != d.inode {
		d.close()
	}
	return d.fd >= 0
}

// list counts the entries of a directory.
func (w *walk) list(ctx context.Context, d *directory) {
	for {
		n, err := unix.Getdents(d.fd, w.buffer[:])
		if !w.ok(err) || n == 0 {
			return
		}
		var next int64
		if d.depth >= openLevels {
			if next, err = unix.Seek(d.fd, 0, io.SeekCurrent); !w.ok(err) {
				return
			}
		}
		_, _, names := unix.ParseDirent(w.buffer[:n], -1, nil)
		for _, name := range names {
			if d.depth > 0 || !slices.Contains(w.skip, name) {
				w.add(ctx, d, name)
			}
			if d.fd < 0 || ctx.Err() != nil {
				return
			}
		}
		if d.depth >= openLevels { // the descriptor may be a new one
			if _, err := unix.Seek(d.fd, next, io.SeekStart); !w.ok(err) {
				return
			}
		}
	}
}

// add counts one entry. It leaves the parent closed if the pod has moved the way back to it.
func (w *walk) add(ctx context.Context, parent *directory, name string) {
	w.entries++
	var st unix.Statx_t
	if !w.ok(unix.Statx(parent.fd, name, unix.AT_SYMLINK_NOFOLLOW|statFlags, unix.STATX_BASIC_STATS, &st)) {
		return
	}
	if _, counted := w.linked[st.Ino]; counted || device(&st) != w.Device ||
		st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return
	}
	w.Bytes += int64(st.Blocks) * 512
	w.Inodes++
	child := directory{depth: parent.depth + 1, inode: st.Ino}
	switch {
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		if st.Nlink > 1 && len(w.linked) < manyEntries {
			w.linked[st.Ino] = struct{}{}
		}
	case child.depth > MaxDepth:
		w.limit = ErrTooDeep
	case w.open(&child, parent, name):
		defer child.close()
		if parent.depth >= openLevels {
			parent.close()
		}
		if w.list(ctx, &child); parent.fd < 0 && child.fd >= 0 {
			w.open(parent, &child, "..")
		}
	}
}

// statFlags keep statx from waiting for the server of another file system.
const statFlags = unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC

func device(st *unix.Statx_t) uint64 { return unix.Mkdev(st.Dev_major, st.Dev_minor) }

// unlessChanged drops an error that only says that the pod has removed or replaced a file.
func unlessChanged(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	return err
}
