package volumestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

// Grow raises the size of a sized volume. It never shrinks one.
//
// The kernel grows a mounted file system only for a process with CAP_SYS_RESOURCE. Without it, Grow unmounts the volume
// for a moment, if idle reports that no pod counts on the mount. [Store.Open] waits from that call on. Otherwise, the
// error is [ErrInUse]: the space is reserved, and a later call completes the growth. That call can have size 0.
func (s Store) Grow(ctx context.Context, name string, size int64, idle func() bool) error {
	d, err := s.find(name)
	if err != nil || d == "" {
		return cmp.Or(err, fmt.Errorf("volume %s is a plain directory, which has no size", name))
	}
	return d.locked(ctx, func(d lockedDisk) error {
		if err := d.beginGrowth(size); err != nil || !d.growing() {
			return err
		}
		if canResizeMounted() {
			return d.resizeMounted()
		}
		if !idle() {
			return ErrInUse
		}
		if err := d.unmount(); err != nil {
			return err
		}
		if err := d.mount(); err != nil || !d.growing() {
			return err
		}
		return ErrInUse
	})
}

func (d disk) growing() bool {
	_, err := os.Stat(d.growthMark())
	return err == nil
}

func (d lockedDisk) beginGrowth(size int64) error {
	if old, err := d.size(); err != nil || size <= old {
		return err
	}
	begun := d.growing()
	if err := errors.Join(os.WriteFile(d.growthMark(), nil, 0o600), fsync.Path(string(d.disk))); err != nil {
		return noSpace(err)
	}
	err := d.extend(size)
	if err != nil && !begun {
		return errors.Join(err, os.Remove(d.growthMark()))
	}
	return err
}

func canResizeMounted() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[0].Effective&(1<<unix.CAP_SYS_RESOURCE) != 0
}

func (d lockedDisk) resizeMounted() error {
	if err := d.mount(); err != nil || !d.growing() {
		return err
	}
	size, err := d.size()
	if err != nil {
		return err
	}
	device, err := d.mounted()
	if err != nil {
		return err
	}
	if _, err := d.run("losetup", "--set-capacity", device.node()); err != nil {
		return err
	}
	return d.resize(device.node(), size)
}

func (d lockedDisk) resizeUnmounted(size int64) error {
	if err := d.check("-f"); err != nil { // resize2fs insists on it
		return err
	}
	return d.resize(d.image(), size)
}

func (d lockedDisk) resize(target string, size int64) error {
	if _, err := d.run("resize2fs", target); err != nil {
		return err
	}
	if err := d.fillHoles(size); err != nil {
		return err
	}
	return os.Remove(d.growthMark())
}
