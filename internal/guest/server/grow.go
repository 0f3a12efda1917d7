package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// ioctlResize is EXT4_IOC_RESIZE_FS (include/uapi/linux/ext4.h).
	ioctlResize = 0x40086610
	// sizeTimeout is how long the kernel may take to notice the new size of a disk.
	sizeTimeout = 5 * time.Second
	// volumeMounts matches the mount points that nomadprovider/vm/guest/apply.sh makes for disks.
	volumeMounts = "/run/nomad-kubelet/disks/*"
)

// Grow grows the file systems of mounted volumes to the present size of their disks, which have these serial numbers.
func Grow(serials []string) (all error) {
	for _, serial := range serials {
		all = errors.Join(all, grow(serial, 0))
	}
	return all
}

// grow implements [guestapi.OpGrow].
func grow(serial string, bytes int64) error {
	mounts, _ := filepath.Glob(volumeMounts) // the pattern is valid
	for _, mount := range mounts {
		var stat unix.Stat_t
		if unix.Stat(mount, &stat) != nil {
			continue
		}
		disk := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
		if attribute(disk, "serial") != serial {
			continue
		}
		for end := time.Now().Add(sizeTimeout); ; time.Sleep(50 * time.Millisecond) {
			if sectors, _ := strconv.ParseInt(attribute(disk, "size"), 10, 64); sectors*512 >= bytes {
				return resize(mount, sectors*512)
			} else if time.Now().After(end) {
				return fmt.Errorf("the guest's kernel has not noticed the new size of disk %s", serial)
			}
		}
	}
	return fmt.Errorf("the guest has not mounted disk %s", serial)
}

// attribute returns the content of a file in sysfs, or "".
func attribute(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(text))
}

// resize grows a mounted ext4. The guest needs no resize2fs.
func resize(mount string, bytes int64) error {
	dir, err := os.Open(mount)
	if err != nil {
		return err
	}
	defer dir.Close()
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &fs); err != nil {
		return err
	}
	blocks := uint64(bytes / fs.Bsize)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), ioctlResize, uintptr(unsafe.Pointer(&blocks))); errno != 0 {
		return fmt.Errorf("grow the file system at %s: %w", mount, errno)
	}
	return nil
}
