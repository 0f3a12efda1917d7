// Package safefile is for the files that a container, qemu or swtpm can write. The directory in a path is the agent's
// choice, such as a claim. The last element may be anything.
package safefile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// InDir calls f with a directory.
func InDir(dir string, f func(*safedir.Dir) error) error {
	d, err := safedir.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return f(d)
}

// WithEntry calls f with the directory and the last element of a path.
func WithEntry(path string, f func(d *safedir.Dir, name string) error) error {
	return InDir(filepath.Dir(path), func(d *safedir.Dir) error { return f(d, filepath.Base(path)) })
}

// With calls f if a path is a regular file of its directory.
func With(path string, flag int, f func(*os.File) error) error {
	return WithEntry(path, func(d *safedir.Dir, name string) error {
		file, err := d.OpenFile(name, flag, 0)
		if err != nil {
			return err
		}
		return errors.Join(f(file), file.Close())
	})
}

// Exists reports whether there is an entry of any type.
func Exists(path string) bool {
	return WithEntry(path, func(d *safedir.Dir, name string) error { _, err := d.Lstat(name); return err }) == nil
}

// Stat describes a regular file.
func Stat(path string) (info fs.FileInfo, err error) {
	err = With(path, os.O_RDONLY, func(f *os.File) (err error) { info, err = f.Stat(); return err })
	return info, err
}

// Check returns an error unless a path is a regular file of its directory.
func Check(path string) error {
	_, err := Stat(path)
	return err
}

// ReadSmall reads a regular file of at most 64 KiB.
func ReadSmall(path string) (data []byte, err error) {
	err = WithEntry(path, func(d *safedir.Dir, name string) (err error) {
		data, err = d.ReadFile(name, 64<<10)
		return err
	})
	return data, err
}

// Truncate sets the size of a regular file.
func Truncate(path string, size int64) error {
	return With(path, os.O_WRONLY, func(f *os.File) error { return f.Truncate(size) })
}

// Remove removes an entry of any type, if it exists.
func Remove(path string) error { return WithEntry(path, (*safedir.Dir).RemoveAll) }

// Replace replaces a file. After a crash of the machine, the file is the old one or the complete new one.
func Replace(path string, fill func(*os.File) error) error {
	return WithEntry(path, func(d *safedir.Dir, name string) error { return d.Replace(name, fill) })
}

// Write is [Replace] for data in memory.
func Write(path string, data []byte) error {
	return Replace(path, func(f *os.File) error { _, err := f.Write(data); return err })
}

// WriteJSON is [Replace] for a value.
func WriteJSON(path string, value any) error {
	return Replace(path, func(f *os.File) error { return json.NewEncoder(f).Encode(value) })
}

// Rename renames a file within its directory.
func Rename(from, to string) error {
	return WithEntry(from, func(d *safedir.Dir, name string) error { return d.Rename(name, filepath.Base(to)) })
}

// ReadJSON reads a file of the agent, if it exists.
func ReadJSON(path string, value any) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}
