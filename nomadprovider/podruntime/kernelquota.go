package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// quotaFile is where programs in gVisor look for their CPU limit. Its period is the one that we use.
const quotaFile = cgroupRoot + "/cpu/cpu.cfs_quota_us"

// withQuota shows a container in gVisor its CPU limit. gVisor's own file limits nothing. It has -1, or in newer
// versions the quota of a cgroup that runsc has joined.
func (c *inKernel) withQuota(d draft, mounts []mount) ([]mount, error) {
	var linux struct {
		Resources struct{ CPU struct{ Quota int64 } }
	}
	// A volume at one of these paths hides gVisor's file.
	hides := func(m mount) bool {
		return m.isBind() && strings.HasPrefix(quotaFile+"/", filepath.Clean(m.Destination)+"/")
	}
	err := d.spec.get("linux", &linux)
	if quota := linux.Resources.CPU.Quota; quota > 0 && !slices.ContainsFunc(mounts, hides) {
		file := filepath.Join(c.bundle, "cpu-quota")
		mounts = append(mounts, bind(file, quotaFile, true))
		err = errors.Join(os.WriteFile(file, fmt.Appendln(nil, quota), 0o644), os.Chmod(file, 0o644))
	}
	return mounts, err
}
