package volumestore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// loop is the name of a loop device, such as "loop3".
type loop string

func (l loop) node() string                { return "/dev/" + string(l) }
func (l loop) queue(setting string) string { return "/sys/block/" + string(l) + "/queue/" + setting }

// mounted returns the device at the mount point, or "".
func (d disk) mounted() (loop, error) {
	var outer, inner unix.Stat_t
	err := cmp.Or(unix.Stat(string(d), &outer), unix.Stat(d.mountPoint(), &inner))
	if errors.Is(err, fs.ErrNotExist) || err == nil && inner.Dev == outer.Dev {
		return "", nil
	} else if err != nil {
		return "", &fs.PathError{Op: "stat", Path: d.mountPoint(), Err: err}
	}
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(inner.Dev), unix.Minor(inner.Dev)))
	if err != nil {
		return "", fmt.Errorf("find the device at %s: %v", d.mountPoint(), err)
	}
	return loop(filepath.Base(device)), nil
}

// attached reports whether the image has a loop device. A container keeps it after an unmount on the client.
func (d lockedDisk) attached() (bool, error) {
	devices, err := d.run("losetup", "--associated", d.image())
	return devices != "", err
}

// mount mounts the file system, unless it is mounted.
func (d lockedDisk) mount() error {
	if device, err := d.mounted(); err != nil {
		return err
	} else if device != "" {
		return device.keepBlocks() // the process that has mounted it may have died before this step
	}
	size, err := d.size()
	if err != nil {
		return err
	}
	switch live, err := d.attached(); {
	case err != nil:
		return err
	case live: // the kernel still writes to the image, so no tool may
	case d.growing():
		if err := d.resizeUnmounted(size); err != nil {
			return err
		}
	default:
		if err := d.check(); err != nil {
			return err
		}
		// A restored backup of the image can be sparse. On a full disk, the data must stay within reach.
		if err := d.fillHoles(size); err != nil && !errors.Is(err, ErrNoSpace) {
			return err
		}
	}
	return d.attach()
}

func (d lockedDisk) attach() error {
	if err := os.MkdirAll(d.mountPoint(), 0o700); err != nil {
		return err
	}
	// mount(8) reuses the image's loop device, so there are never two file systems on one image. The device ends with
	// its last mount. Without noinit_itable, the kernel would punch the inode tables out of the image.
	const options = "loop,nodiscard,noinit_itable,errors=remount-ro"
	if _, err := d.run("mount", "-n", "-t", "ext4", "-o", options, d.image(), d.mountPoint()); err != nil {
		return err
	}
	device, err := d.mounted()
	if err != nil || device == "" {
		return cmp.Or(err, fmt.Errorf("%s was unmounted at once", d.mountPoint()))
	}
	// This only saves a second copy in the page cache, and not every file system can do it.
	_, _ = d.run("losetup", "--direct-io=on", device.node())
	return device.keepBlocks()
}

// keepBlocks turns off what a loop device turns into holes: the discards of fstrim, and the zeroing of short extents.
func (l loop) keepBlocks() error {
	for _, setting := range []string{
		l.queue("discard_max_bytes"), "/sys/fs/ext4/" + string(l) + "/extent_max_zeroout_kb",
	} {
		if now, _ := os.ReadFile(setting); string(now) == "0\n" { // a write would pause the device
			continue
		}
		if err := os.WriteFile(setting, []byte("0"), 0); err != nil {
			return fmt.Errorf("keep the volume's space reserved: %v", err)
		}
	}
	return nil
}

func (d lockedDisk) unmount() error {
	device, err := d.mounted()
	if err != nil {
		return err
	}
	if device != "" {
		// The setting would outlast this use of the device. If that stays so, its next user only has no discards.
		if limit, err := os.ReadFile(device.queue("discard_max_hw_bytes")); err == nil {
			_ = os.WriteFile(device.queue("discard_max_bytes"), limit, 0)
		}
		if err := unmountSoon(d.mountPoint()); err != nil {
			return errors.Join(&fs.PathError{Op: "unmount", Path: d.mountPoint(), Err: err}, device.keepBlocks())
		}
	}
	// This also ends the copies of the mount that other mount namespaces have inherited.
	return removeIfExists(d.mountPoint())
}

// unmountSoon outwaits brief uses. Each child of this process has our open files until it executes its program.
func unmountSoon(path string) error {
	for range 20 {
		if err := unix.Unmount(path, 0); !errors.Is(err, unix.EBUSY) {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
	return ErrInUse
}
