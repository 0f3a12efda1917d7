// Package vmabilities finds out what a client can do to make its VMs faster.
package vmabilities

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// Find takes the directories of the allocations and of the local volumes. It leaves no file behind.
func Find(ctx context.Context, allocations, volumes string) (found []vmdefinition.Ability) {
	if hasVhostNet(ctx) {
		found = append(found, vmdefinition.VhostNet)
	}
	if hasDirectIO(allocations) {
		found = append(found, vmdefinition.DirectAllocations)
	}
	if hasDirectIO(volumes) {
		found = append(found, vmdefinition.DirectVolumes)
	}
	return found
}

// hasVhostNet does not open the device: with cgroup v2, Nomad 1.6 forbids that to the agent, but not to qemu.
func hasVhostNet(ctx context.Context) bool {
	exists := func(path string) bool { return unix.Access(path, unix.F_OK) == nil }
	if !exists("/dev/kvm") || !exists("/dev/vhost-net") {
		return false
	}
	_ = exec.CommandContext(ctx, "modprobe", "--use-blacklist", "vhost_net").Run() // the next line tells
	return exists("/sys/class/misc/vhost-net")
}

// hasDirectIO also takes a directory that does not exist yet.
func hasDirectIO(dir string) bool {
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_DIRECT|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
	if errors.Is(err, unix.ENOENT) && filepath.Dir(dir) != dir {
		return hasDirectIO(filepath.Dir(dir))
	}
	return err == nil && unix.Close(fd) == nil
}
