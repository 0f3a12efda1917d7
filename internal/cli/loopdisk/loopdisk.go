// Package loopdisk provides a disk whose power a test can cut. It is an ext4 file system in a file. A cut loses what
// nobody has synced and the kernel has not yet written.
package loopdisk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// Disk is the mount point of a disk. Its content is in a sparse file beside it.
type Disk string

func (d Disk) image() string { return string(d) + ".img" }

// options are those of the mount:
//   - noauto_da_alloc: as on XFS, a file that was renamed without a sync can be empty after a cut.
//   - nobarrier: a sync ends in the page cache of this machine, which a cut of the disk does not lose.
const options = "loop,noauto_da_alloc,nobarrier,noinit_itable"

// Mount mounts the disk, unless it is mounted. A new disk gets the given size in bytes.
func (d Disk) Mount(ctx context.Context, size int64) error {
	if top, err := d.open(); err == nil {
		return top.Close()
	}
	if err := os.MkdirAll(string(d), 0o755); err != nil {
		return err
	}
	if _, err := os.Stat(d.image()); errors.Is(err, fs.ErrNotExist) {
		if err := d.format(ctx, size); err != nil {
			return errors.Join(err, os.Remove(d.image()))
		}
	}
	return run(ctx, "mount", "-n", "-t", "ext4", "-o", options, d.image(), string(d))
}

func (d Disk) format(ctx context.Context, size int64) error {
	if err := errors.Join(os.WriteFile(d.image(), nil, 0o600), os.Truncate(d.image(), size)); err != nil {
		return err
	}
	return run(ctx, "mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1", d.image())
}

// open opens the top directory of the disk. It fails if that is on any other file system: the device must be a loop
// device, it must have the disk's own file, and it must not hold the directory above or the root directory.
func (d Disk) open() (*os.File, error) {
	top, err := os.OpenFile(string(d), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	var own, above, root unix.Stat_t
	err = errors.Join(unix.Fstat(int(top.Fd()), &own), unix.Stat(filepath.Dir(string(d)), &above), unix.Stat("/", &root))
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(own.Dev), unix.Minor(own.Dev))
	if err != nil || own.Dev == above.Dev || own.Dev == root.Dev || !d.isBehind(device) {
		return nil, errors.Join(fmt.Errorf("%s is not a mount of %s", d, d.image()), err, top.Close())
	}
	return top, nil
}

// isBehind reports whether a block device is a loop device with the disk's file. It takes the directory in /sys.
func (d Disk) isBehind(device string) bool {
	name, err := os.ReadFile(filepath.Join(device, "loop", "backing_file"))
	if err != nil {
		return false
	}
	backing, err := os.Lstat(strings.TrimSuffix(string(name), "\n"))
	image, imageErr := os.Lstat(d.image())
	return err == nil && imageErr == nil && os.SameFile(backing, image)
}

// Sync writes everything to the disk.
func (d Disk) Sync() error {
	top, err := d.open()
	if err != nil {
		return err
	}
	defer top.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(top.Fd())))
}

// EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH (include/uapi/linux/ext4.h).
const shutdown, withoutFlush = 0x8004587d, 2

// Cut cuts the power of the disk. From then on, each access fails. End all its users, and call [Disk.Restore].
func (d Disk) Cut() error {
	top, err := d.open() // the ioctl stops whichever file system has this descriptor
	if err != nil {
		return fmt.Errorf("refusing to cut the power: %w", err)
	}
	defer top.Close()
	err = unix.IoctlSetPointerInt(int(top.Fd()), shutdown, withoutFlush)
	return os.NewSyscallError("shut down "+string(d), err)
}

// releaseTimeout is how long [Disk.Restore] waits for the last user of the old mount.
const releaseTimeout = time.Minute

// Restore mounts the disk again after [Disk.Cut].
func (d Disk) Restore(ctx context.Context) error {
	// The removal of the mount point also ends the copies of the mount in other mount namespaces.
	if err := errors.Join(unix.Unmount(string(d), unix.MNT_DETACH), os.Remove(string(d))); err != nil {
		return fmt.Errorf("unmount %s: %w", d, err)
	}
	for end := time.Now().Add(releaseTimeout); d.attached(); {
		if !timeutil.Sleep(ctx, 10*time.Millisecond) || time.Now().After(end) {
			return fmt.Errorf("%s is still in use after its power cut", d)
		}
	}
	return d.Mount(ctx, 0)
}

// attached reports whether a loop device has the disk's file. The kernel detaches it after the last unmount.
func (d Disk) attached() bool {
	devices, _ := filepath.Glob("/sys/block/loop*") // the pattern is valid
	for _, device := range devices {
		if d.isBehind(device) {
			return true
		}
	}
	return false
}

// Remove deletes the disk, if it exists.
func (d Disk) Remove() error {
	_ = unix.Unmount(string(d), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // if it stays mounted, the next step fails
	var errs []error
	for _, path := range []string{string(d), d.image()} {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func run(ctx context.Context, program string, args ...string) error {
	if out, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, out)
	}
	return nil
}
