package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// systemPaths are what the programs that the keeper starts need of the client.
var systemPaths = []string{"/usr", "/etc", "/bin", "/sbin", "/lib", "/lib64", "/dev", "/sys"}

// enterRoot leaves the keeper an empty tmpfs with [systemPaths] and the given ones, all read-only. A copy of the
// client's other mounts would keep the volumes of other pods mounted.
func enterRoot(paths ...string) error {
	const root = "/proc" // any directory that exists and is not needed
	unix.Umask(0o022)
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", root, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0755"); err != nil {
		return err
	}
	for _, path := range systemPaths {
		target, err := os.Readlink(path)
		if err == nil {
			err = os.Symlink(target, root+path)
		} else if !errors.Is(err, fs.ErrNotExist) {
			err = bindReadOnly(path, root+path)
		} else {
			continue
		}
		if err != nil {
			return err
		}
	}
	for _, path := range paths {
		if err := bindReadOnly(path, root+path); err != nil {
			return err
		}
	}
	if err := errors.Join(
		os.MkdirAll(root+"/tmp", 0o700), os.Mkdir(root+"/proc", 0o755), unix.Mount("proc", root+"/proc", "proc", 0, ""),
		unix.Mount("devpts", root+"/dev/pts", "devpts", 0, "newinstance,ptmxmode=0666"), os.Chdir(root),
	); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return err
	}
	return errors.Join(unix.Unmount(".", unix.MNT_DETACH), os.Chdir("/"))
}

// bind mounts a file or a directory. It creates the mount point.
func bind(from, to string, flags uintptr) error {
	info, err := os.Stat(from)
	if _, missing := os.Stat(to); err == nil && missing != nil {
		if err = os.MkdirAll(filepath.Dir(to), 0o755); err == nil && info.IsDir() {
			err = os.Mkdir(to, 0o755)
		} else if err == nil {
			err = os.WriteFile(to, nil, 0o644)
		}
	}
	if err == nil {
		err = unix.Mount(from, to, "", unix.MS_BIND|flags, "")
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", from, err)
	}
	return nil
}

// bindReadOnly leaves out the mounts below the source.
func bindReadOnly(from, to string) error {
	if err := bind(from, to, 0); err != nil {
		return err
	}
	return unix.Mount("", to, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|unix.MS_NOSUID, "")
}

// detach undoes a mount. It never deletes what a mount has.
func detach(at string) {
	_ = unix.Unmount(at, unix.MNT_DETACH) // these fail if the mount has failed
	_ = os.Remove(at)
}
