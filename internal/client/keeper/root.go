package keeper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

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
		if err := expose(root, path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, path := range paths {
		if err := expose(root, path); err != nil {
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

// expose makes an absolute path lead to the same file below root, which is a tmpfs. It repeats the links on the way. If
// the way leads through a directory that is exposed already, it also repeats the mounts, such as /usr/local.
func expose(root, path string) error {
	if _, err := os.Stat(path); err != nil { // also ends a loop of links
		return err
	}
	at := "/"
	for names := strings.Split(path, "/"); len(names) > 0; names = names[1:] {
		at = filepath.Join(at, names[0])
		if target, err := os.Readlink(at); err == nil {
			if err := os.Symlink(target, root+at); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
			if !filepath.IsAbs(target) {
				target = filepath.Dir(at) + "/" + target
			}
			return expose(root, strings.Join(append([]string{target}, names[1:]...), "/"))
		}
		inTmpfs := sameDevice(root, filepath.Dir(root+at)) || at == "/"
		var err error
		switch {
		case sameFile(at, root+at):
		case inTmpfs && len(names) > 1:
			err = os.MkdirAll(root+at, 0o755)
		default:
			err = bindReadOnly(at, root+at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func sameFile(a, b string) bool {
	var first, second unix.Stat_t
	return unix.Stat(a, &first) == nil && unix.Stat(b, &second) == nil && first.Dev == second.Dev && first.Ino == second.Ino
}

func sameDevice(a, b string) bool {
	var first, second unix.Stat_t
	return unix.Stat(a, &first) == nil && unix.Stat(b, &second) == nil && first.Dev == second.Dev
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
