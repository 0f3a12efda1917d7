//go:build linux

package devinit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

const cgroupRoot = "/sys/fs/cgroup"

// delegateCgroups lets Docker and Nomad create cgroups. The container's cgroup namespace keeps them below its own.
func delegateCgroups() error {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return err
	}
	for _, m := range mounts {
		// With MS_BIND, only this mount changes, and not the options of the machine's file system.
		const flags = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
		if err := unix.Mount("", m.Mountpoint, "", flags, ""); err != nil {
			return fmt.Errorf("make %s writable: %w", m.Mountpoint, err)
		}
	}
	controllers, err := os.ReadFile(cgroupRoot + "/cgroup.controllers")
	if errors.Is(err, os.ErrNotExist) {
		return nil // cgroup v1
	} else if err != nil {
		return err
	}
	// With v2, only a cgroup without processes can pass its controllers on.
	if err := os.MkdirAll(cgroupRoot+"/init", 0o755); err != nil {
		return err
	}
	enable := "+" + strings.Join(strings.Fields(string(controllers)), " +")
	for range 100 { // docker exec can add a process in between
		pids, _ := os.ReadFile(cgroupRoot + "/cgroup.procs") // the last step reports all problems
		for pid := range strings.FieldsSeq(string(pids)) {
			_ = os.WriteFile(cgroupRoot+"/init/cgroup.procs", []byte(pid), 0) // the process can have ended
		}
		if err = os.WriteFile(cgroupRoot+"/cgroup.subtree_control", []byte(enable), 0); !errors.Is(err, unix.EBUSY) {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	return err
}

// createDevices creates the devices of VMs, sandboxes and volumes. The command outside cannot pass them with --device:
// it does not know which of them the kernel has, and the kernel loads tun and fuse only at their first use.
func createDevices() error {
	minors := map[string]uint32{"/dev/net/tun": 200, "/dev/fuse": 229}
	if _, err := os.Stat("/sys/class/misc/kvm"); err == nil {
		minors["/dev/kvm"] = 232
	}
	for path, minor := range minors {
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.RemoveAll(path),
			unix.Mknod(path, unix.S_IFCHR, int(unix.Mkdev(10, minor))), os.Chmod(path, 0o666))
		if err != nil {
			return fmt.Errorf("create %s: %w", path, err)
		}
	}
	return nil
}

// continuePIDs makes this start of the container use other process IDs than the last one. At its start, Nomad before
// 1.9.1 kills whatever has the IDs of its former plugins (hashicorp/nomad#23969).
func continuePIDs() error {
	const lastPID = "/proc/sys/kernel/ns_last_pid"
	saved := filepath.Join(filepath.Dir(devspec.StateDir), "last-pid")
	if last := readNumber(saved); last > 0 {
		next := (last + devspec.PIDMargin) % max(1, readNumber("/proc/sys/kernel/pid_max"))
		if err := os.WriteFile(lastPID, []byte(strconv.Itoa(next)), 0); err != nil {
			return fmt.Errorf("skip the process IDs of the last start: %w", err)
		}
	}
	// Save it all the time, because the container can be killed.
	go func() {
		for written := 0; ; time.Sleep(time.Second) {
			last := readNumber(lastPID)
			if last != written && os.WriteFile(saved+".new", []byte(strconv.Itoa(last)), 0o644) == nil &&
				os.Rename(saved+".new", saved) == nil {
				written = last
			}
		}
	}()
	return nil
}

// readNumber returns the number in a file, or 0.
func readNumber(file string) int {
	text, _ := os.ReadFile(file)
	n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return n
}
