package podcgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
)

// ownProcs returns the files through which another process joins the cgroups that limit this one's CPU and memory.
func ownProcs() (files []string) {
	text, _ := os.ReadFile("/proc/self/cgroup") // none after an error
	for line := range strings.Lines(string(text)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if has := strings.Split(f[1], ","); slices.Contains(has, "cpu") || slices.Contains(has, "memory") || f[1] == "" && unified() {
			files = append(files, filepath.Join(memcgroup.Root, f[1], f[2], "cgroup.procs"))
		}
	}
	return files
}
