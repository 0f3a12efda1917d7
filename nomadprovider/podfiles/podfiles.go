// Package podfiles defines where the volumes of pods are stored on a Nomad client. The agent creates the volumes, and
// the runtime mounts them.
//
// ConfigMap, Secret, token and downward API volumes are in memory. PersistentVolumes are on disk.
package podfiles

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// Root is the parent directory of the in-memory volumes. The path of a volume is Root/ALLOCATION/VOLUME.
const Root = "/run/nomad-kubelet/volumes"

// Prepare creates [Root]. It mounts a tmpfs there if /run is not in memory. The agent calls it at its start.
func Prepare() error {
	if err := os.MkdirAll(Root, 0o700); err != nil {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(Root, &st); err != nil || st.Type == unix.TMPFS_MAGIC {
		return err
	}
	if err := unix.Mount("tmpfs", Root, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0700"); err != nil {
		return fmt.Errorf("mount tmpfs at %s: %w", Root, err)
	}
	return nil
}

// Owner is the name of a symbolic link in [Dir]. The link points to Nomad's directory for the allocation. When that
// target disappears, the agent deletes the volumes.
const Owner = ".allocation"

// Dir returns the directory of an allocation's volumes. It exists only after the agent has written all the volumes. It
// can be a symbolic link.
func Dir(allocation string) string { return filepath.Join(Root, allocation) }

// Persistent returns the directory of a PersistentVolume. The volumes are stored next to Nomad's alloc_dir.
func Persistent(allocDir, volume string) string {
	return filepath.Join(filepath.Dir(allocDir), "nomad-kubelet-volumes", volume)
}

// EmptyDirs returns the parent directory of a pod's emptyDir volumes on disk. It takes Nomad's directory for the
// allocation.
func EmptyDirs(allocationDir string) string { return filepath.Join(allocationDir, "alloc", "k8s") }

// Await waits until the agent has written all volumes of an allocation. It fails when ctx ends. It fails at once if
// [Root] does not exist, which means that the agent has not started.
func Await(ctx context.Context, allocation string) error {
	if _, err := os.Stat(Root); err != nil {
		return fmt.Errorf("nomad-kubelet's agent has not started: %w", err)
	}
	// Poll, because the machine may have no inotify instance left. With cgroup v2, each container's shim holds one.
	for {
		if _, err := os.Stat(Dir(allocation)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if !timeutil.Sleep(ctx, 5*time.Millisecond) {
			return fmt.Errorf("nomad-kubelet's agent has not written the pod's volumes: %w", ctx.Err())
		}
	}
}
