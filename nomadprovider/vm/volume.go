package vm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// These functions are for the files that a container, qemu or swtpm can write. The directory in a path is the agent's
// choice, such as a claim. The last element may be anything.

func inDir(dir string, f func(*safedir.Dir) error) error {
	d, err := safedir.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return f(d)
}

func withEntry(path string, f func(d *safedir.Dir, name string) error) error {
	return inDir(filepath.Dir(path), func(d *safedir.Dir) error { return f(d, filepath.Base(path)) })
}

// withFile calls f if a path is a regular file of its directory.
func withFile(path string, flag int, f func(*os.File) error) error {
	return withEntry(path, func(d *safedir.Dir, name string) error {
		file, err := d.OpenFile(name, flag, 0)
		if err != nil {
			return err
		}
		return errors.Join(f(file), file.Close())
	})
}

// exists reports whether there is an entry of any type.
func exists(path string) bool {
	return withEntry(path, func(d *safedir.Dir, name string) error { _, err := d.Lstat(name); return err }) == nil
}

func statFile(path string) (info fs.FileInfo, err error) {
	err = withFile(path, os.O_RDONLY, func(f *os.File) (err error) { info, err = f.Stat(); return err })
	return info, err
}

// checkFile returns an error unless a path is a regular file of its directory.
func checkFile(path string) error {
	_, err := statFile(path)
	return err
}

// checkQcow2 is [checkFile] for a qcow2 file, which must not refer to other files.
func checkQcow2(path string) error {
	_, err := qcow2Size(path)
	return err
}

// qcow2Size returns the capacity of a disk that passes [checkQcow2].
func qcow2Size(path string) (size uint64, err error) {
	err = withFile(path, os.O_RDONLY, func(f *os.File) (err error) {
		var format string
		if format, size, err = inspectFile(f); err == nil && format != "qcow2" {
			err = errors.New("is not in qcow2 format: convert it with qemu-img convert")
		}
		if err != nil {
			return fmt.Errorf("%s %w", filepath.Base(path), err)
		}
		return nil
	})
	return size, err
}

func readSmall(path string) (data []byte, err error) {
	err = withEntry(path, func(d *safedir.Dir, name string) (err error) {
		data, err = d.ReadFile(name, 64<<10)
		return err
	})
	return data, err
}

func truncate(path string, size int64) error {
	return withFile(path, os.O_WRONLY, func(f *os.File) error { return f.Truncate(size) })
}

func remove(path string) error { return withEntry(path, (*safedir.Dir).RemoveAll) }

// durableFile replaces a file. After a crash of the machine, the file is the old one or the complete new one.
func durableFile(path string, fill func(*os.File) error) error {
	return withEntry(path, func(d *safedir.Dir, name string) error { return d.Replace(name, fill) })
}

func writeDurable(path string, data []byte) error {
	return durableFile(path, func(f *os.File) error { _, err := f.Write(data); return err })
}

func writeJSON(path string, value any) error {
	return durableFile(path, func(f *os.File) error { return json.NewEncoder(f).Encode(value) })
}

// renameDurable renames a file within its directory.
func renameDurable(from, to string) error {
	return withEntry(from, func(d *safedir.Dir, name string) error { return d.Rename(name, filepath.Base(to)) })
}
