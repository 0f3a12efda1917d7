// Package memcgroup handles what Docker leaves out of the memory cgroup of a container, with cgroup v1 and v2.
package memcgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Root is where the cgroups are mounted.
const Root = "/sys/fs/cgroup"

// OOMCounter returns the file in which the kernel counts the OOM kills in the cgroup of a process, or "" if there is
// none. The file is in the cgroup's directory.
func OOMCounter(pid string) string {
	cgroups, _ := os.ReadFile("/proc/" + pid + "/cgroup") // empty if the process has ended
	return oomCounterIn(string(cgroups))
}

func oomCounterIn(cgroups string) (file string) {
	for line := range strings.Lines(cgroups) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			return filepath.Join(Root, "memory", f[2], "memory.oom_control")
		case f[1] == "":
			file = filepath.Join(Root, f[2], "memory.events")
		}
	}
	return file
}

// OOMKills reads the file that [OOMCounter] has returned.
func OOMKills(counter string) (uint64, error) {
	counts, err := os.ReadFile(counter)
	for line := range strings.Lines(string(counts)) {
		if n, ok := strings.CutPrefix(line, "oom_kill "); ok {
			return strconv.ParseUint(strings.TrimSpace(n), 10, 64)
		}
	}
	return 0, err
}

// KillTogether makes an OOM kill end all processes of a container. pid is its first process. It does nothing with
// cgroup v1, or if the process is no longer in the container's cgroup.
func KillTogether(pid int, container string) error {
	dir, file := filepath.Split(OOMCounter(strconv.Itoa(pid)))
	if file != "memory.events" || !strings.Contains(filepath.Base(dir), container) {
		return nil
	}
	return os.WriteFile(dir+"memory.oom.group", []byte("1"), 0o644)
}
