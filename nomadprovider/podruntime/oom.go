package podruntime

import (
	"bytes"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
)

const cgroupRoot = memcgroup.Root

// oomCounter returns the file in which the kernel counts the OOM kills of a container that runc has just created. It
// returns "" if there is none.
func (c *call) oomCounter() string {
	// After an error, the result is empty, and only Docker reports an OOM kill.
	pid, _ := os.ReadFile(c.pidFile)
	return memcgroup.OOMCounter(strings.TrimSpace(string(pid)))
}

// oomKilled reports whether the kernel has killed a process of the container for lack of memory. Docker's own flag is
// often missing, because it depends on an event that can arrive after the container's exit.
func (c *call) oomKilled(counter string) bool {
	if counter == "" {
		return false
	}
	if kills, err := memcgroup.OOMKills(counter); err == nil {
		return kills > 0
	}
	// systemd removes a cgroup as soon as it is empty. The kernel's log still names it.
	_, killed := c.oomVictim()
	return killed
}

// runcInit is the name of runc's process in a container, until it becomes the program.
const runcInit = "runc:[2:INIT]"

// oomVictim returns the name of the container's first process that the kernel has killed for lack of memory, if its log
// has one; see dump_oom_victim in mm/oom_kill.c.
func (c *call) oomVictim() (name string, killed bool) {
	log, err := unix.Open("/dev/kmsg", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", false
	}
	defer unix.Close(log)
	for buf := make([]byte, 8192); ; {
		n, err := unix.Read(log, buf)
		if err == unix.EPIPE {
			continue // the kernel has overwritten a message
		}
		if n <= 0 {
			return "", false
		}
		if _, cgroup, ok := bytes.Cut(buf[:n], []byte(",task_memcg=")); ok && bytes.Contains(cgroup, []byte(c.id)) {
			_, task, _ := bytes.Cut(cgroup, []byte(",task="))
			task, _, _ = bytes.Cut(task, []byte(",pid="))
			return string(task), true
		}
	}
}
