package podruntime

import (
	"errors"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// restrict adds MS_RDONLY, MS_NODEV or both to a mount and to all mounts below it. Call it after [unshareMounts].
func restrict(at string, flags uintptr) error {
	// MOUNT_ATTR_RDONLY and MOUNT_ATTR_NODEV have the values of these two flags.
	err := unix.MountSetattr(unix.AT_FDCWD, at, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: uint64(flags)})
	if errors.Is(err, unix.ENOSYS) {
		return restrictTop(at, flags)
	}
	return err
}

// stNoSymFollow is ST_NOSYMFOLLOW of statfs(2).
const stNoSymFollow = 0x2000

// restrictTop is [restrict] before Linux 5.12. The mounts below have only paths, which a pod can change. So they stay
// writable, as on a kubelet, and MS_NODEV fails if there are any.
func restrictTop(at string, flags uintptr) error {
	at, err := filepath.EvalSymlinks(at)
	if err != nil {
		return err
	}
	if flags&unix.MS_NODEV != 0 {
		below, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
			outside, _ := mountinfo.PrefixFilter(at)(m)
			return outside || m.Mountpoint == at, false
		})
		if err != nil {
			return err
		} else if len(below) > 0 {
			return errors.New("it contains another mount: remove that, or upgrade the Nomad client to Linux 5.12")
		}
	}
	var st unix.Statfs_t
	if err := unix.Statfs(at, &st); err != nil {
		return err
	}
	// A remount clears the flags that it does not repeat. These four have the same values in both calls.
	flags |= uintptr(st.Flags) & (unix.ST_RDONLY | unix.ST_NOSUID | unix.ST_NODEV | unix.ST_NOEXEC)
	if st.Flags&stNoSymFollow != 0 {
		flags |= unix.MS_NOSYMFOLLOW
	}
	return unix.Mount("", at, "", unix.MS_REMOUNT|unix.MS_BIND|flags, "")
}
