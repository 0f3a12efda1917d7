package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// subPaths applies the subPath of volume mounts. It changes a mount's source from the whole volume to the subPath.
func (c *call) subPaths(mounts []mount, wanted map[string]runtimespec.SubPath, address string) error {
	for i := range mounts {
		sub, ok := wanted[mounts[i].Destination]
		if !ok || mounts[i].Type != "bind" {
			continue
		}
		at := filepath.Join(c.bundle, "sub-path-"+strconv.Itoa(i))
		sub.Path = strings.ReplaceAll(sub.Path, runtimespec.PodAddress, address)
		if err := bindSubPath(mounts[i].Source, sub, at); err != nil {
			// The kubelet's message (pkg/kubelet/kubelet_pods.go, makeMounts).
			return fmt.Errorf("failed to prepare subPath for volumeMount at %q: %w", mounts[i].Destination, err)
		}
		mounts[i].Source = at
	}
	return nil
}

// bindSubPath bind-mounts sub.Path, a file or directory inside the volume, on the mount point "at". It creates missing
// directories with the mode and owner of the volume.
//
// A pod could create a symbolic link at any time to escape from the volume. So bindSubPath opens the path in a way that
// cannot leave the volume, and mounts the open file descriptor instead of the path.
func bindSubPath(volume string, sub runtimespec.SubPath, at string) error {
	root, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	fd, err := openBelow(root, sub.Path)
	if errors.Is(err, unix.ENOENT) && !sub.Exists {
		fd, err = makeBelow(root, sub.Path)
	}
	if errors.Is(err, unix.EXDEV) {
		return errors.New("a symbolic link in the path points outside of the volume")
	}
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(at, 0o700)
	} else {
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.Mount("/proc/self/fd/"+strconv.Itoa(fd), at, "", unix.MS_BIND|unix.MS_REC, "")
}

// openBelow opens a path inside dir. It returns EXDEV if a symbolic link points outside of dir.
func openBelow(dir int, name string) (int, error) {
	return unix.Openat2(dir, name, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
	})
}

// makeBelow opens a path inside the given directory. It first creates any missing directories of that path.
func makeBelow(root int, name string) (int, error) {
	var st unix.Stat_t
	if err := unix.Fstat(root, &st); err != nil {
		return -1, err
	}
	parts := strings.Split(path.Clean(name), "/")
	for i, part := range parts {
		if fd, err := openBelow(root, path.Join(parts[:i+1]...)); err == nil {
			_ = unix.Close(fd) // the directory exists
			continue
		}
		parent, err := openBelow(root, path.Join(append([]string{"."}, parts[:i]...)...))
		if err != nil {
			return -1, err
		}
		err = unix.Mkdirat(parent, part, 0o700)
		if err == nil {
			err = setOwner(parent, part, &st)
		}
		_ = unix.Close(parent) // nothing was written
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return -1, err
		}
	}
	return openBelow(root, name)
}

// setOwner sets the owner and mode of a new directory to those of the volume.
func setOwner(parent int, name string, like *unix.Stat_t) error {
	fd, err := unix.Openat2(parent, name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_BENEATH,
	})
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return errors.Join(unix.Fchown(fd, int(like.Uid), int(like.Gid)), unix.Fchmod(fd, like.Mode&0o7777))
}
