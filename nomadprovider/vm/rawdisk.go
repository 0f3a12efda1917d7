package vm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// makeRawDisk creates the disk of a persistent volume, unless it exists: an empty, sparse, unformatted file.
//
// qemu runs as root on the client and opens the disk by its path. A container that used the volume earlier may have
// put a link to another file at that path. So makeRawDisk accepts only a regular file without other hard links.
func makeRawDisk(e agentapi.Entry) error {
	info, err := os.Lstat(e.Disk)
	switch {
	case err == nil:
		if err := checkRegular(e.Disk, info); err != nil {
			return err
		}
		// The claim has grown. The file in a Nomad host volume may be somebody's image, and keeps its size.
		if e.Persistent != "" && !e.ReadOnly && info.Size() < e.SizeMB*mebibyte {
			return os.Truncate(e.Disk, e.SizeMB*mebibyte)
		}
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case e.ReadOnly:
		return fmt.Errorf("the volume has no %s, and it cannot be created because the volume is read-only",
			filepath.Base(e.Disk))
	}
	f, err := os.CreateTemp(filepath.Dir(e.Disk), tempPattern)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(f.Truncate(e.SizeMB*mebibyte), f.Sync(), f.Close()); err != nil {
		return err
	}
	// Use a hard link instead of a rename, so that an existing disk is never replaced.
	if err := os.Link(f.Name(), e.Disk); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func checkRegular(path string, info fs.FileInfo) error {
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s in the volume is not a regular file (mode %s)", filepath.Base(path), info.Mode().Type())
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Nlink != 1 {
		return fmt.Errorf("%s in the volume has %d hard links, so it may be a file from outside of the volume",
			filepath.Base(path), stat.Nlink)
	}
	return nil
}
