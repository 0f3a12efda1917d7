package podfs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

func mount(point string, flags uintptr, inodes int64) error {
	options := fmt.Sprintf("mode=0755,size=%d,nr_inodes=%d", podBytes, inodes)
	if err := unix.Mount("tmpfs", point, "tmpfs", flags|unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return fmt.Errorf("mount tmpfs at %s: %w", point, err)
	}
	return nil
}

// CheckVisible returns an error if a new mount has not reached the mount namespace of a process that needs it. The
// runtime has that of containerd or Docker. That of the init process outlasts a restart of Nomad.
func CheckVisible(point string) error {
	own, _ := os.Readlink("/proc/self/ns/pid")
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, p := range processes {
		comm, _ := os.ReadFile(p + "/comm") // empty if the process has ended
		name := strings.TrimSpace(string(comm))
		if p != "/proc/1" && name != "containerd" && name != "dockerd" {
			continue
		}
		// A pod's process can have any name. A process with another parent directory belongs to another client.
		if pids, _ := os.Readlink(p + "/ns/pid"); pids == own && sees(p, filepath.Dir(point)) && !sees(p, point) {
			return fmt.Errorf("the agent's mounts do not reach %s (%s): run it and Nomad in the client's mount namespace",
				name, p)
		}
	}
	return nil
}

// sees reports whether a path leads a process to the same file as this one.
func sees(process, path string) bool {
	ours, err := os.Stat(path)
	theirs, theirErr := os.Stat(process + "/root" + path)
	return err == nil && theirErr == nil && os.SameFile(ours, theirs)
}
