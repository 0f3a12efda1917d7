package podruntime

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const cgroupRoot = "/sys/fs/cgroup"

// oomCounter returns the file in which the kernel counts the OOM kills of a container that runc has just created. It
// returns "" if there is none.
func (c *call) oomCounter() string {
	// After an error, the result is empty, and only Docker reports an OOM kill.
	pid, _ := os.ReadFile(c.pidFile)
	cgroups, _ := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/cgroup")
	return oomCounterIn(string(cgroups))
}

// oomCounterIn is [call.oomCounter] for the content of /proc/PID/cgroup.
func oomCounterIn(cgroups string) (file string) {
	for line := range strings.Lines(cgroups) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			return filepath.Join(cgroupRoot, "memory", f[2], "memory.oom_control")
		case f[1] == "":
			file = filepath.Join(cgroupRoot, f[2], "memory.events")
		}
	}
	return file
}

var oomKills = regexp.MustCompile(`(?m)^oom_kill [1-9]`)

// oomKilled reports whether the kernel has killed a process of the container for lack of memory. Docker's own flag is
// often missing, because it depends on an event that can arrive after the container's exit.
func (c *call) oomKilled(counter string) bool {
	if counter == "" {
		return false
	}
	if counts, err := os.ReadFile(counter); err == nil {
		return oomKills.Match(counts)
	}
	// systemd removes a cgroup as soon as it is empty. The kernel's log still names it.
	log, err := unix.Open("/dev/kmsg", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(log)
	for buf := make([]byte, 8192); ; {
		n, err := unix.Read(log, buf)
		if err == unix.EPIPE {
			continue // the kernel has overwritten a message
		}
		if n <= 0 {
			return false
		}
		if _, cgroup, ok := bytes.Cut(buf[:n], []byte(",task_memcg=")); ok && bytes.Contains(cgroup, []byte(c.id)) {
			return true
		}
	}
}
