// Package safedir is how root touches a directory that a pod or an image can write: a claim, a volume, a root file
// system. The writer may be active at the same time.
//
// [os.Root] keeps each operation inside the directory. In addition, a [Dir] follows no symbolic link, opens no FIFO,
// socket or device, and opens no file that has a second name. Each name is one entry of the directory, not a path.
package safedir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrNotRegular is the error for an entry that is a link, a directory, a FIFO, a socket or a device.
var ErrNotRegular = errors.New("not a regular file")

// Dir is an open directory. It stays the same directory if its path changes.
type Dir struct{ root *os.Root }

// Open opens a directory. The path itself must be out of the reach of pods, because Open follows its links.
func Open(path string) (*Dir, error) {
	if path == "" {
		return nil, &fs.PathError{Op: "open", Path: path, Err: unix.ENOENT}
	}
	root, err := os.OpenRoot(path + "/") // with the slash, the kernel opens only a directory
	if err != nil {
		return nil, err
	}
	return &Dir{root}, nil
}

// Close closes the directory. Its open files and subdirectories stay usable.
func (d *Dir) Close() error { return d.root.Close() }

// File opens the directory itself, for Chown, Chmod, Sync or a child process.
func (d *Dir) File() (*os.File, error) { return d.root.Open(".") }

// Path returns a path that leads this process to an open file, whatever has happened to the file's name.
func Path(f *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(f.Fd())) }

func checkNames(names ...string) error {
	for _, name := range names {
		if name == "" || name == "." || name == ".." || strings.Contains(name, "/") {
			return fmt.Errorf("%q is not the name of a directory entry", name)
		}
	}
	return nil
}

// pin returns a descriptor that refers to an entry of any type without opening it.
func (d *Dir) pin(name string) (*os.File, fs.FileInfo, error) {
	if err := checkNames(name); err != nil {
		return nil, nil, err
	}
	f, err := d.root.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// Sub opens a subdirectory.
func (d *Dir) Sub(name string) (*Dir, error) {
	pinned, info, err := d.pin(name)
	if err != nil {
		return nil, err
	}
	defer pinned.Close()
	if !info.IsDir() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: unix.ENOTDIR}
	}
	return Open(Path(pinned))
}

// OpenFile is [os.OpenFile] for a regular file with one hard link. It never waits, not even for a lease.
func (d *Dir) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	if err := checkNames(name); err != nil {
		return nil, err
	}
	if flag&os.O_CREATE != 0 {
		f, err := d.root.OpenFile(name, flag|os.O_EXCL|unix.O_NONBLOCK, perm)
		if !errors.Is(err, fs.ErrExist) || flag&os.O_EXCL != 0 {
			return f, err
		}
	}
	pinned, info, err := d.pin(name)
	if err != nil {
		return nil, err
	}
	defer pinned.Close()
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is %w (mode %s)", name, ErrNotRegular, info.Mode().Type())
	}
	if links := info.Sys().(*syscall.Stat_t).Nlink; links > 1 {
		return nil, fmt.Errorf("%s has %d hard links, so it may be a file from outside of the volume", name, links)
	}
	// O_NONBLOCK has no effect on reading and writing a regular file.
	f, err := os.OpenFile(Path(pinned), flag&^(os.O_CREATE|unix.O_NOFOLLOW)|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: errors.Unwrap(err)}
	}
	return f, nil
}

// ReadFile reads a regular file. It fails if the file has more than limit bytes.
func (d *Dir) ReadFile(name string, limit int64) ([]byte, error) {
	f, err := d.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d bytes", name, limit)
	}
	return data, err
}

// Lstat describes an entry.
func (d *Dir) Lstat(name string) (fs.FileInfo, error) {
	if err := checkNames(name); err != nil {
		return nil, err
	}
	return d.root.Lstat(name)
}

// batch is how many names are in memory at once.
const batch = 1024

// Each calls visit with the name of each entry, in no particular order, until visit fails. visit may remove the entry.
func (d *Dir) Each(visit func(name string) error) error {
	f, err := d.File()
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		names, err := f.Readdirnames(batch)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, name := range names {
			if err := visit(name); err != nil {
				return err
			}
		}
	}
}
