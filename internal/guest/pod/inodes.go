package pod

import (
	"fmt"
	"os"
	"time"
)

// forgetFiles empties the kernel's caches whenever they have got more than so many further inodes. For each file that the
// guest knows, virtiofsd keeps a descriptor, and with it memory of the client that is never reclaimed.
func forgetFiles(most int) {
	count := func() (inodes int) {
		text, _ := os.ReadFile("/proc/sys/fs/inode-nr") // /proc is mounted
		_, _ = fmt.Sscan(string(text), &inodes)
		return inodes
	}
	// The kernel cannot forget open files, and those of a tmpfs.
	for least := count(); ; time.Sleep(200 * time.Millisecond) {
		now := count()
		if least = min(least, now); now > least+most {
			_ = os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0) // root may
			least = count()
		}
	}
}
