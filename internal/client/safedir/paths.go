package safedir

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// OpenFile is [Dir.OpenFile] for a relative path in a directory that [Open] accepts. It follows no link in that path.
// With [os.O_CREATE], it creates the missing directories.
func OpenFile(dir, name string, flag int, perm fs.FileMode) (*os.File, error) {
	d, err := Open(dir)
	if err != nil {
		return nil, err
	}
	defer func() { d.Close() }()
	parts := strings.Split(path.Clean(name), "/")
	for _, part := range parts[:len(parts)-1] {
		if flag&os.O_CREATE != 0 {
			if err := d.Mkdir(part, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return nil, err
			}
		}
		sub, err := d.Sub(part)
		if err != nil {
			return nil, err
		}
		d.Close()
		d = sub
	}
	return d.OpenFile(parts[len(parts)-1], flag, perm)
}

// RemoveAll is [Dir.RemoveAll] for an entry of a directory that [Open] accepts. That directory can be missing.
func RemoveAll(entry string) error {
	d, err := Open(path.Dir(entry))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer d.Close()
	return d.RemoveAll(path.Base(entry))
}

// ErrOutside is an error of [Dir.Resolve].
var ErrOutside = errors.New("a symbolic link in the path points outside of the volume")

// Resolve finds the source of a mount. Unlike the other methods, it takes a path, and follows the links that stay in
// the directory. The result can have any type, so it is not open for reading or writing. Mount its [Path].
func (d *Dir) Resolve(name string) (*os.File, error) {
	dir, err := d.File()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	// With O_PATH, os.Root would not follow a link at the end of the path.
	fd, err := unix.Openat2(int(dir.Fd()), name, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.EXDEV) {
		return nil, ErrOutside
	} else if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}
