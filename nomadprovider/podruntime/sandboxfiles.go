package podruntime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// confineFiles lets the client's kernel enforce for runsc what it enforces for runc. runsc applies no device cgroup,
// opens a device node of an image or a volume on the client, and passes no mount option to the kernel. So it gets only
// copies of the root and of the sources that are nodev, and read-only where the mount is.
func (c *call) confineFiles(spec object) error {
	root := c.rootOf(spec).Path
	var mounts []mount
	var process struct{ Cwd string }
	if err := errors.Join(spec.get("mounts", &mounts), spec.get("process", &process)); err != nil {
		return err
	}
	attachAll, err := c.cloneSources(mounts, "confined", func(mount) bool { return true })
	if err != nil {
		return err
	}
	if err := errors.Join(attachAll(), unix.Mount(root, root, "", unix.MS_BIND|unix.MS_REC, "")); err != nil {
		return err
	}
	// runsc makes the root read-only itself, after it has created the mount points.
	if err := confine(root, 0); err != nil {
		return fmt.Errorf("restrict the sandbox's root: %w", err)
	}
	for i := range mounts {
		if m := &mounts[i]; m.isBind() {
			if err := confineMount(m); err != nil {
				return fmt.Errorf("restrict the sandbox's mount at %q: %w", m.Destination, err)
			}
		}
	}
	if err := checkPaths(root, mounts, process.Cwd); err != nil {
		return err
	}
	return spec.set("mounts", mounts)
}

// confine makes a mount nodev and nosymfollow. It also makes it private, because a later mount would lack the flags.
func confine(at string, flags uintptr) error {
	if err := unix.Mount("", at, "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		return err
	}
	if err := restrict(at, unix.MS_NODEV|flags); err != nil {
		return err
	}
	// runsc resolves the links to a mount point itself, and then creates and opens it by its path. Another pod with
	// the volume could swap in a link to the client's files meanwhile. The kernel need not follow any link for gVisor.
	attr := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW}
	err := unix.MountSetattr(unix.AT_FDCWD, at, unix.AT_RECURSIVE, attr)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) {
		return nil // before Linux 5.14; docs/pods/untrusted-code.md has this limit
	}
	return err
}

func confineMount(m *mount) error {
	if m.readOnly() {
		if !m.has("ro") {
			m.Options = append(m.Options, "ro") // runsc ignores rro
		}
		return confine(m.Source, unix.MS_RDONLY)
	}
	// With runc, a writable mount keeps the noexec of its source. gVisor reads a program, so it needs the option.
	var st unix.Statfs_t
	if err := unix.Statfs(m.Source, &st); err != nil {
		return err
	}
	if st.Flags&unix.ST_NOEXEC != 0 {
		m.Options = append(m.Options, "noexec")
	}
	return confine(m.Source, 0)
}

// checkPaths refuses the paths on which "runsc create" would never end, and so block Docker. It opens the mount point
// of a file, even a FIFO, and it limits only the depth of links, not their number (runsc/cmd/gofer.go).
func checkPaths(root string, mounts []mount, workingDir string) error {
	v := newView(root)
	for _, m := range mounts {
		if !m.isBind() {
			continue
		}
		at, err := v.mount(m)
		if err != nil {
			return fmt.Errorf("find the mount point %q: %w", m.Destination, err)
		}
		if info, err := os.Lstat(at.path()); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
			return fmt.Errorf("the mount point %q is a FIFO: remove it, or use another path", m.Destination)
		}
	}
	if _, err := v.resolve(workingDir); err != nil {
		return fmt.Errorf("find the working directory %q: %w", workingDir, err)
	}
	return nil
}
