package mounter

import (
	"errors"
	"io/fs"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// keepLocal mounts a local volume again if somebody has unmounted it, until it is deleted or no longer wanted. Running
// containers do not notice an unmount, but no container can start.
func (t *mount) keepLocal() {
	for dir := ""; timeutil.Sleep(t.pod.ctx, t.Interval); {
		_, err := os.Stat(dir)
		if err != nil {
			dir, err = t.Local(t.pod.ctx, t.id)
		}
		if errors.Is(err, fs.ErrNotExist) || t.pod.ctx.Err() != nil {
			return
		} else if err != nil {
			t.warn(reasonMount, "MountVolume.SetUp failed for volume %q: %v", t.name, err)
		}
	}
}
