// Package diskusage measures directories that a pod controls. It follows no symbolic link, enters no mount, and opens
// only directories. Its time is linear, and its memory and descriptors are bounded. Paths may be longer than the
// kernel's limit.
package diskusage

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwalk"
)

const (
	// MaxDepth is how many levels of directories a tree may have below its top.
	MaxDepth = 4096
	// timeout limits the measurement of one tree, so that it cannot hide the others.
	timeout = time.Minute
	// manyEntries is the size from which a timeout is the fault of the tree, and not of a stalled disk.
	manyEntries = 1_000_000
	// mostBlocks limits [walk.linked] to a few MiB.
	mostBlocks = 200_000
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
	w := walk{skip: skip, linked: map[uint64]uint64{}}
	if err := w.dirs.Push(fd); err != nil {
		return Usage{}, err
	}
	defer w.dirs.Close()
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return Usage{}, err
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	w.Usage = Usage{st.Dev, st.Blocks * 512, 1}
	w.list(limited)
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
	// linked has a bit for each inode with several names that is already counted, in blocks of 64 numbers. Beyond
	// mostBlocks, each name counts.
	linked  map[uint64]uint64
	entries int
	// limit is the exceeded limit, and err the first other error. The walk continues after both.
	limit, err error
	dirs       dirwalk.Stack
}

// ok records an error, and reports whether there was none.
func (w *walk) ok(err error) bool {
	w.err = cmp.Or(w.err, unlessChanged(err))
	return err == nil
}

// enter enters a subdirectory. It fails if the name now belongs to something else.
func (w *walk) enter(name string, inode uint64) bool {
	fd, err := unix.Openat(w.dirs.FD(), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if !w.ok(err) {
		return false
	}
	var st unix.Stat_t
	if !w.ok(unix.Fstat(fd, &st)) || st.Dev != w.Device || st.Ino != inode {
		_ = unix.Close(fd) // nothing was written
		return false
	}
	return w.ok(w.dirs.Push(fd))
}

// list counts the entries of the current directory.
func (w *walk) list(ctx context.Context) {
	_ = w.dirs.Each(func(name string) error { // [Of] looks at the context itself
		if w.dirs.Depth() > 0 || !slices.Contains(w.skip, name) {
			w.add(ctx, name)
		}
		return ctx.Err()
	}, func(err error) error { w.ok(err); return nil })
}

// add counts one entry.
func (w *walk) add(ctx context.Context, name string) {
	w.entries++
	var st unix.Statx_t
	if !w.ok(unix.Statx(w.dirs.FD(), name, unix.AT_SYMLINK_NOFOLLOW|statFlags, unix.STATX_BASIC_STATS, &st)) {
		return
	}
	block, bit := st.Ino/64, uint64(1)<<(st.Ino%64)
	if w.linked[block]&bit != 0 || device(&st) != w.Device || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return
	}
	w.Bytes += int64(st.Blocks) * 512
	w.Inodes++
	switch {
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		if st.Nlink > 1 && (len(w.linked) < mostBlocks || w.linked[block] != 0) {
			w.linked[block] |= bit
		}
	case w.dirs.Depth() == MaxDepth:
		w.limit = ErrTooDeep
	case w.enter(name, st.Ino):
		w.list(ctx)
		w.ok(w.dirs.Pop())
	}
}

// statFlags keep statx from waiting for the server of another file system.
const statFlags = unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC

func device(st *unix.Statx_t) uint64 { return unix.Mkdev(st.Dev_major, st.Dev_minor) }

// unlessChanged drops an error that only says that the pod has removed, replaced or moved a file.
func unlessChanged(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) ||
		errors.Is(err, dirwalk.ErrMoved) {
		return nil
	}
	return err
}
