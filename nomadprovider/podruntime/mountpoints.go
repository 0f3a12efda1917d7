package podruntime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// maxMountPointLevels bounds what one container can have created in the memory that all pods of a client share. A link
// in the image can lead there, so the pod's spec does not show the number.
const maxMountPointLevels = 256

// makeMountPoints creates the mount points that are in volumes of ConfigMaps, Secrets and the like. These volumes are
// read-only, so runc cannot. A kubelet does the same (MakeNestedMountpoints in pkg/volume/util/nested_volumes.go).
func makeMountPoints(root string, mounts []mount) error {
	v, levels := newView(root), 0
	for _, m := range mounts {
		if !m.isBind() {
			continue
		}
		at, err := v.mount(m)
		if err != nil || !at.in.files {
			continue // a bad path is reported later
		}
		levels += 1 + strings.Count(at.name, "/")
		if _, err := os.Lstat(at.path()); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if strings.HasPrefix(at.name, "..") { // the next version of the files would take the mount with it
			return fmt.Errorf("the mount point %q is in a directory of another volume's items: use another mountPath",
				m.Destination)
		}
		if levels > maxMountPointLevels {
			return fmt.Errorf("the mount points in volumes of ConfigMaps, Secrets and the like have more than %d levels "+
				"in all: use another mountPath than %q", maxMountPointLevels, m.Destination)
		}
		if err := makeMountPoint(at, m.Source); err != nil {
			return fmt.Errorf("create the mount point %q: %w", m.Destination, err)
		}
	}
	return nil
}

// makeMountPoint creates a directory or a file, whichever the source is.
func makeMountPoint(at place, source string) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	like, err := os.Stat(at.in.Source)
	if err != nil {
		return err
	}
	volume, err := safedir.Open(at.in.Source)
	if err != nil {
		return err
	}
	defer volume.Close()
	name := at.name
	if !info.IsDir() {
		name = path.Dir(name)
	}
	dir, err := makeBelow(volume, name, like)
	if err != nil {
		return err
	}
	defer dir.Close()
	if info.IsDir() {
		return nil
	}
	err = unix.Mknodat(int(dir.Fd()), path.Base(at.name), unix.S_IFREG|0o644, 0)
	if errors.Is(err, unix.EEXIST) {
		return nil // another container has been faster
	}
	return err
}

// view predicts where the paths of a container are on the client. It has the root and the bind mounts, by their paths
// without links. A pod can change a volume meanwhile, so write to a [place] only through package safedir.
type view map[string]mount

// place is a path relative to the source of a mount.
type place struct {
	in   mount
	name string
}

func (p place) path() string { return path.Join(p.in.Source, p.name) }

func newView(root string) view { return view{"/": {Source: root}} }

// mount adds a mount, and returns its mount point.
func (v view) mount(m mount) (place, error) {
	resolved, err := v.resolve(m.Destination)
	if err != nil {
		return place{}, err
	}
	at, below := v.locate(resolved), resolved+"/"
	for hidden := range v {
		if strings.HasPrefix(hidden, below) {
			delete(v, hidden)
		}
	}
	v[resolved] = m
	return at, nil
}

// locate takes a result of [view.resolve].
func (v view) locate(resolved string) place {
	for end := len(resolved); end > 0; end = strings.LastIndexByte(resolved[:end], '/') {
		if m, ok := v[resolved[:end]]; ok {
			return place{m, path.Join(".", resolved[end:])}
		}
	}
	return place{v["/"], path.Join(".", resolved)}
}

// maxLinks is how many links the kernel follows in one path.
const maxLinks = 40

// resolve follows the links in a path as runsc does. The path need not exist.
func (v view) resolve(name string) (string, error) {
	resolved, rest := "/", path.Clean(name)
	for links := 0; rest != ""; {
		name, rest, _ = strings.Cut(rest, "/")
		next := path.Join(resolved, name)
		if len(next) >= unix.PathMax {
			return "", unix.ENAMETOOLONG
		}
		target, err := os.Readlink(v.locate(next).path())
		if errors.Is(err, unix.ENAMETOOLONG) {
			return "", unix.ENAMETOOLONG
		} else if _, mounted := v[next]; mounted || err != nil {
			resolved = next
			continue
		}
		if links++; links > maxLinks {
			return "", unix.ELOOP
		}
		if path.IsAbs(target) {
			resolved = "/"
		}
		rest = path.Clean(target) + "/" + rest
	}
	return resolved, nil
}
