package podruntime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// subPaths applies the subPath of volume mounts. It changes a mount's source from the whole volume to the subPath.
func (c *call) subPaths(mounts []mount, want *runtimespec.Container, address string) error {
	for i := range mounts {
		sub, ok := want.SubPaths[mounts[i].Destination]
		if !ok || mounts[i].Type != "bind" {
			continue
		}
		at := filepath.Join(c.bundle, "sub-path-"+strconv.Itoa(i))
		sub.Path = strings.ReplaceAll(sub.Path, runtimespec.PodAddress, address)
		if lacksSubPath(mounts[i], want, sub.Path) {
			return subPathError(mounts[i].Destination, errReadOnlySubPath)
		}
		if err := bindSubPath(mounts[i].Source, sub, at); err != nil {
			return subPathError(mounts[i].Destination, err)
		}
		mounts[i].whole, mounts[i].subPath, mounts[i].Source = mounts[i].Source, sub.Path, at
	}
	return nil
}

// subPathError omits the path, because a subPathExpr can have the value of a Secret.
func subPathError(target string, err error) error {
	if withPath := (*fs.PathError)(nil); errors.As(err, &withPath) {
		err = withPath.Err
	}
	return fmt.Errorf("%s at %q: %w", podmount.SubPathFailure, target, err)
}

// bindSubPath bind-mounts sub.Path, a file or directory inside the volume, on the mount point "at". It creates missing
// directories with the mode and owner of the volume.
//
// A pod could create a symbolic link at any time to escape from the volume. So bindSubPath opens the path in a way that
// cannot leave the volume, and mounts the open file descriptor instead of the path.
func bindSubPath(volume string, sub runtimespec.SubPath, at string) error {
	root, err := safedir.Open(volume)
	if err != nil {
		return err
	}
	defer root.Close()
	source, err := root.Resolve(sub.Path)
	if errors.Is(err, fs.ErrNotExist) && !sub.Exists {
		var like fs.FileInfo
		if like, err = os.Stat(volume); err == nil {
			source, err = makeBelow(root, path.Clean(sub.Path), like)
		}
	}
	if err != nil {
		return err
	}
	defer source.Close()
	info, err := source.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		err = os.Mkdir(at, 0o700)
	} else {
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.Mount(safedir.Path(source), at, "", unix.MS_BIND|unix.MS_REC, "")
}

// makeBelow resolves a path in a volume. It first creates the missing directories, with the given owner and mode.
func makeBelow(root *safedir.Dir, name string, like fs.FileInfo) (*os.File, error) {
	if found, err := root.Resolve(name); !errors.Is(err, fs.ErrNotExist) || name == path.Dir(name) {
		return found, err
	}
	found, err := makeBelow(root, path.Dir(name), like)
	if err != nil {
		return nil, err
	}
	defer found.Close()
	parent, err := safedir.Open(safedir.Path(found))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err = parent.Mkdir(path.Base(name), 0o700); err == nil {
		owner := like.Sys().(*syscall.Stat_t)
		err = setOwner(parent, path.Base(name), int(owner.Uid), int(owner.Gid), like.Mode())
		if errors.Is(err, unix.EPERM) {
			err = nil // an NFS server with root_squash refuses the owner, but has taken the mode
		}
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return root.Resolve(name)
}

// setOwner sets the owner and the mode of a directory.
func setOwner(parent *safedir.Dir, name string, uid, gid int, mode fs.FileMode) error {
	dir, err := parent.Sub(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	f, err := dir.File()
	if err != nil {
		return err
	}
	return errors.Join(f.Chown(uid, gid), f.Chmod(mode), f.Close())
}
