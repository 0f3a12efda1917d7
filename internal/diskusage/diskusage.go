// Package diskusage measures directories that a pod controls. It follows no symbolic link, stays on one file system,
// and needs little memory for a large directory. Paths may be longer than the kernel's limit.
package diskusage

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// batch is how many names are read from a directory at once.
const batch = 256

// OfEach returns the bytes on disk of each entry of a directory, as du does, and the inodes of all entries. A missing
// directory has no entries. After an error, the results have what was counted until then.
func OfEach(ctx context.Context, path string) (sizes map[string]int64, inodes int64, err error) {
	sizes = map[string]int64{}
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return sizes, 0, unlessChanged(err)
	}
	err = each(unix.AT_FDCWD, path, func(dir int, name string) error {
		w := walk{device: st.Dev, linked: map[uint64]bool{}}
		err := w.add(ctx, dir, name)
		sizes[name], inodes = w.bytes, inodes+w.inodes
		return err
	})
	return sizes, inodes, err
}

// walk is the measurement of one tree.
type walk struct {
	device uint64
	// linked has the inodes with several names that are already counted.
	linked map[uint64]bool
	bytes  int64
	inodes int64
}

func (w *walk) add(ctx context.Context, dir int, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return unlessChanged(err)
	}
	if st.Dev != w.device || w.linked[st.Ino] {
		return nil
	}
	w.bytes += st.Blocks * 512
	w.inodes++
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return each(dir, name, func(dir int, name string) error { return w.add(ctx, dir, name) })
	}
	if st.Nlink > 1 {
		w.linked[st.Ino] = true
	}
	return nil
}

// each opens a directory, and calls visit for its entries.
func each(parent int, name string, visit func(dir int, name string) error) error {
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return unlessChanged(err)
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(batch)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return unlessChanged(err)
		}
		for _, name := range names {
			if err := visit(fd, name); err != nil {
				return err
			}
		}
	}
}

// unlessChanged drops an error that only says that the pod has removed or replaced a file.
func unlessChanged(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	return err
}
