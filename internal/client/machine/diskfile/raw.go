package diskfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// HasGrown reports whether a claim is larger than its disk. The file in a Nomad host volume may be somebody's image,
// and keeps its size.
func HasGrown(e agentapi.Entry, disk fs.FileInfo) bool {
	return e.Persistent != "" && !e.ReadOnly && disk.Size() < e.SizeMB*mebibyte
}

// MakeRaw creates the disk of a persistent volume, unless it exists: an empty, sparse, unformatted file.
//
// qemu runs as root on the client and opens the disk by its path. A container that used the volume earlier may have
// put a link to another file at that path. So MakeRaw accepts only a regular file without other hard links.
func MakeRaw(e agentapi.Entry) error {
	info, err := safefile.Stat(e.Disk)
	switch {
	case err == nil:
		if HasGrown(e, info) {
			err = safefile.Truncate(e.Disk, e.SizeMB*mebibyte)
		}
		if errors.Is(err, syscall.EFBIG) { // the VM starts with the disk that it has, and reports that this does not grow
			return nil
		}
		return err
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case e.ReadOnly:
		return fmt.Errorf("the volume has no %s, and it cannot be created because the volume is read-only",
			filepath.Base(e.Disk))
	}
	err = safefile.WithEntry(e.Disk, func(d *safedir.Dir, name string) error {
		return d.Create(name, func(f *os.File) error { return f.Truncate(e.SizeMB * mebibyte) })
	})
	if errors.Is(err, syscall.EFBIG) {
		return fmt.Errorf("the volume's file system cannot have a file of %d MiB: use a smaller claim", e.SizeMB)
	}
	return err
}

// AlignDirect rounds up the size of each claim's disk that qemu would refuse to write with direct I/O, such as an
// imported one.
func (dir Dir) AlignDirect(qemu *qemuproc.Process) error {
	const block = 4096
	return dir.ForClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		if !d.Direct || !d.Raw || d.ReadOnly {
			return nil
		}
		info, err := safefile.Stat(path)
		if err != nil || info.Size()%block == 0 {
			return err
		}
		return safefile.Truncate(path, info.Size()/block*block+block)
	})
}
