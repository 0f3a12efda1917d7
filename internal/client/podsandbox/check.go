package podsandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/runcpath"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// UsersCheck finds out whether a client can run pods with a user namespace.
type UsersCheck struct {
	Docker client.APIClient
	// Allocations is the directory of the client's allocations.
	Allocations string

	verdict string
	runc    fs.FileInfo
	// due is when the verdict expires, unless runc is replaced before.
	due time.Time
}

// Verdict returns the value of [podns.UsersMeta]. It is cheap enough for a call each second.
func (c *UsersCheck) Verdict(ctx context.Context) string {
	path, err := runcpath.Find("runc")
	var runc fs.FileInfo
	if err == nil {
		runc, err = os.Stat(path)
	}
	if err != nil {
		return err.Error()
	}
	if c.runc != nil && os.SameFile(c.runc, runc) && c.runc.ModTime() == runc.ModTime() && time.Now().Before(c.due) {
		return c.verdict
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c.verdict, c.runc, c.due = podns.UsersReady, runc, time.Now().Add(10*time.Minute)
	if err = c.check(ctx, path); err != nil {
		c.verdict = err.Error()
	}
	if ctx.Err() != nil || errors.Is(err, errNoDocker) {
		c.due = time.Now().Add(5 * time.Second)
	}
	return c.verdict
}

var errNoDocker = errors.New("the daemon of Docker does not answer")

func (c *UsersCheck) check(ctx context.Context, runc string) error {
	var features struct {
		Linux struct {
			MountExtensions struct{ IDMap struct{ Enabled bool } }
		}
	}
	out, _ := exec.CommandContext(ctx, runc, "features").Output() // runc 1.0 lacks the command
	if json.Unmarshal(out, &features) != nil || !features.Linux.MountExtensions.IDMap.Enabled {
		return fmt.Errorf("%s has no idmapped mounts: install runc 1.2 or later", runc)
	}
	answer, err := c.Docker.Info(ctx, client.InfoOptions{})
	switch info := answer.Info; {
	case err != nil:
		return errNoDocker
	case !strings.HasPrefix(info.Driver, "overlay"):
		return fmt.Errorf("the storage driver of Docker is %s: use overlay2 or overlayfs", info.Driver)
	case slices.Contains(info.SecurityOptions, "name=userns"):
		return errors.New("the daemon of Docker has userns-remap")
	}
	return withNamespaces(0, firstID, func(proc string) error {
		users, err := os.Open(filepath.Join(proc, "user"))
		if err != nil {
			return err
		}
		defer users.Close()
		if !canMap(podfiles.Root, users) {
			return errors.New("the kernel has no idmapped mounts of tmpfs: install Linux 6.3 or later")
		}
		for _, dir := range []string{c.Allocations, answer.Info.DockerRootDir} {
			if !canMap(dir, users) {
				return fmt.Errorf("the file system of %s has no idmapped mounts: use ext4, XFS or Btrfs", dir)
			}
		}
		return nil
	})
}

func canMap(dir string, users *os.File) bool {
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return false
	}
	defer unix.Close(tree)
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(users.Fd())}
	return unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr) == nil
}
