package install

import (
	"fmt"
	"os/exec"
	"regexp"

	"github.com/moby/sys/mountinfo"
)

// sizedMount matches the mount points of package volumestore, which builds only for Linux.
var sizedMount = regexp.MustCompile(`/\.sized/pvc-[^/]+/mount$`)

// unmountSizedVolumes adds the steps that free the loop devices of volumes with an enforced size.
func unmountSizedVolumes(p *Plan) error {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("ext4"))
	for _, m := range mounts {
		if !sizedMount.MatchString(m.Mountpoint) {
			continue
		}
		p.add("unmount "+m.Mountpoint, "The volume's data stays in the file ext4 beside it.", func() error {
			if is, err := mountinfo.Mounted(m.Mountpoint); err == nil && !is {
				return nil // it was a propagated copy of an earlier mount
			}
			if out, err := exec.Command("umount", m.Mountpoint).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	return err
}
