package diskusage

import (
	"context"
	"fmt"
	"os"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
)

// Deleted measures the files without a name that processes hold open, by file system. A file on an overlay counts for
// the device upper.
func Deleted(ctx context.Context, pids []int, upper uint64) map[uint64]Usage {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type file struct{ device, inode uint64 }
	all, counted := map[uint64]Usage{}, map[file]bool{}
	shared := sharedDevices()
	add := func(path string) {
		var st unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, path, statFlags, unix.STATX_BASIC_STATS, &st) != nil || st.Nlink > 0 {
			return
		}
		f := file{device(&st), st.Ino}
		if counted[f] {
			return
		}
		if len(counted) < manyEntries {
			counted[f] = true
		}
		var on unix.Statfs_t
		if !shared[f.device] && unix.Statfs(path, &on) == nil && on.Type == unix.OVERLAYFS_SUPER_MAGIC {
			f.device = upper
		}
		all[f.device] = Usage{f.device, all[f.device].Bytes + int64(st.Blocks)*512, all[f.device].Inodes + 1}
	}
	for _, pid := range pids {
		dir, err := os.Open(fmt.Sprintf("/proc/%d/fd/", pid))
		if err != nil {
			continue // the process has ended
		}
		for err == nil && ctx.Err() == nil {
			var names []string
			names, err = dir.Readdirnames(1024)
			for _, name := range names {
				add(dir.Name() + name)
			}
		}
		dir.Close()
	}
	return all
}

// sharedDevices returns the file systems of shared volumes. statfs(2) would wait for their servers.
func sharedDevices() map[uint64]bool {
	devices := map[uint64]bool{}
	mounts, _ := mountinfo.GetMounts(nil) // fails only without /proc
	for _, m := range mounts {
		if _, shared := mountdirs.VolumeOf(m.Mountpoint); shared {
			devices[unix.Mkdev(uint32(m.Major), uint32(m.Minor))] = true
		}
	}
	return devices
}
