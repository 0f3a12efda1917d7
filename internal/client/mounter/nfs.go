package mounter

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	mountutils "k8s.io/mount-utils"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// hasNFS reports whether mount(8) finds its helper for NFS. The helper loads the kernel's module.
func hasNFS() bool {
	return slices.ContainsFunc([]string{"/sbin/mount.nfs", "/usr/sbin/mount.nfs"}, func(path string) bool {
		_, err := exec.LookPath(path)
		return err == nil
	})
}

// mountNFS mounts a volume, unless an earlier attempt has. As on a kubelet, each pod has its own mount.
func mountNFS(ctx context.Context, v *podmount.Volume, target string) error {
	if mounted, err := mountdirs.IsMount(target); mounted || err != nil {
		return err
	}
	if err := podmount.CheckNFSOptions(v.Options); err != nil {
		return err
	}
	if err := makeMountPoint(target); err != nil {
		return err
	}
	options := v.Options
	if v.ReadOnly {
		options = append(slices.Clone(options), "ro")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// The library's Mount cannot be canceled, so the deletion of a pod would wait for a server that is down.
	if output, err := run(ctx, "mount", mountutils.MakeMountArgs(v.NFS.String(), target, "nfs", options)...); err != nil {
		return fmt.Errorf("mount %s: %w: %s", v.NFS, err, output)
	}
	return nil
}

// finishNFS sets the mode of a mounted volume, and checks that it has the pod's directories.
func finishNFS(v *podmount.Volume, target string) error {
	var st unix.Stat_t
	if mode := v.NFS.Mode; mode != 0 && !v.ReadOnly && (unix.Stat(target, &st) != nil || st.Mode&0o777 != mode&0o777) {
		if err := unix.Chmod(target, mode); err != nil {
			return fmt.Errorf("apply mountPermissions %#o: %w", mode, err)
		}
	}
	if len(v.Dirs) == 0 {
		return nil
	}
	root, err := safedir.Open(target)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, dir := range v.Dirs {
		found, err := root.Resolve(dir)
		if err != nil {
			return fmt.Errorf("find %s in %s: %w", dir, v.NFS, err)
		}
		_ = found.Close() // nothing was written
	}
	return nil
}

// forceAfter is how long an unmount waits for the server before it uses force, as on a kubelet.
const forceAfter = time.Minute

// unmounter runs a program when it is created.
var unmounter = sync.OnceValue(func() mountutils.MounterForceUnmounter {
	return mountutils.NewWithoutSystemd("").(mountutils.MounterForceUnmounter)
})

func unmountNFS(path string) error {
	if mounted, err := mountdirs.IsMount(path); !mounted {
		return err
	}
	return unmounter().UnmountWithForce(path, forceAfter)
}
