package logfiles

import (
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// On a full disk, Docker drops lines. The first of them usually leaves a torn record, because it fills the file's last
// block. If that block is already full, nothing is left. Such a place gets an extended attribute, which fits into the
// inode.

// Block is the size of a block of the disk. Only a multiple can be a [GapAt].
const Block = 4096

func gapAttribute(offset int64) string { return "user.gap." + strconv.FormatInt(offset, 10) }

// GapAt reports whether the disk was full when a file had the given size.
func GapAt(f *os.File, offset int64) bool {
	if offset%Block != 0 {
		return false
	}
	_, err := unix.Fgetxattr(int(f.Fd()), gapAttribute(offset), nil)
	return err == nil
}

// markGap records that the disk is full, unless the next write to the file will leave a torn record.
func markGap(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size()%Block != 0 {
		return unlessMissing(err)
	}
	return os.NewSyscallError("setxattr", unix.Setxattr(path, gapAttribute(info.Size()), nil, 0))
}

// IsFull reports whether root can write no new block to the file system of a directory.
func IsFull(dir string) bool {
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) != nil || disk.Bavail > 1<<20/Block {
		return false
	}
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err == nil {
		defer unix.Close(fd)
		_, err = unix.Write(fd, make([]byte, Block))
	}
	return errors.Is(err, unix.ENOSPC)
}
