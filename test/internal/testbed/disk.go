package testbed

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/loopdisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// KeepAboveReserve is for a cluster with the default diskPressure, before its start. If this machine's disk is near that
// reserve, the clients would get no pods. The slot then gets a sparse disk of its own.
func (s *Slot) KeepAboveReserve(tb testing.TB) {
	const size, needs = 64 << 30, 10 << 30
	var disk unix.Statfs_t
	Must(tb, unix.Statfs(s.Home, &disk))
	total, available := int64(disk.Blocks)*disk.Bsize, int64(disk.Bavail)*disk.Bsize
	if available < (config.DiskPressure{}).BytesWithImages(total)+needs {
		tb.Logf("the cluster gets its own disk, because only %d of %d GiB are available", available>>30, total>>30)
		Must(tb, loopdisk.Disk(s.Home).Mount(tb.Context(), size))
		Must(tb, os.Mkdir(s.Dir(), 0o755))
	}
}
