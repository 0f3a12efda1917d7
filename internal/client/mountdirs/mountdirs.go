// Package mountdirs defines where a Nomad client has the mounts of shared volumes, and how the agent tells the runtime
// that a pod's volumes are ready. Nothing in it waits for a storage server.
package mountdirs

import (
	"errors"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// Root has the mounts of a client. Never delete anything in it recursively.
type Root string

const rootName = "nomad-kubelet-mounts"

// Beside returns the root for Nomad's alloc_dir. It is outside of that directory, whose content Nomad deletes.
func Beside(allocDir string) Root { return Root(filepath.Join(filepath.Dir(allocDir), rootName)) }

// Pod returns the parent of an allocation's mount points.
func (r Root) Pod(allocation string) string { return filepath.Join(string(r), "pods", allocation) }

// Target returns the mount point of a volume for one allocation.
func (r Root) Target(allocation, id string) string { return filepath.Join(r.Pod(allocation), id) }

// Volume returns a local directory that exists while any pod has the volume. It represents the volume in claim locks.
func (r Root) Volume(id string) string { return filepath.Join(string(r), "volumes", id) }

// Staging returns the directory at which a CSI plugin mounts a volume once for all pods.
func (r Root) Staging(id string) string { return filepath.Join(r.Volume(id), "staging") }

// VolumeOf returns the [Root.Volume] of a directory, if that is a [Root.Target].
func VolumeOf(dir string) (volume string, ok bool) {
	id := filepath.Base(dir)
	return Root(filepath.Join(dir, "../../..")).Volume(id), podmount.IsShared(id)
}

// IsMount reports whether a path is a mount point. A missing path is none.
func IsMount(path string) (bool, error) {
	const flags = unix.O_PATH | unix.O_CLOEXEC
	parent, err := unix.Open(filepath.Dir(path), flags, 0)
	if err == nil {
		defer unix.Close(parent)
		var fd int
		how := &unix.OpenHow{Flags: flags | unix.O_NOFOLLOW, Resolve: unix.RESOLVE_NO_XDEV}
		if fd, err = unix.Openat2(parent, filepath.Base(path), how); err == nil {
			return false, unix.Close(fd)
		}
	}
	if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.ENOENT) {
		return errors.Is(err, unix.EXDEV), nil
	}
	return false, &fs.PathError{Op: "open", Path: path, Err: err}
}

// RequireMount returns an error unless a path is a mount point.
func RequireMount(path string) error {
	mounted, err := IsMount(path)
	if err == nil && !mounted {
		err = errors.New("the volume is not mounted on this Nomad client")
	}
	return err
}
