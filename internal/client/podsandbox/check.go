package podsandbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/runcpath"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// Check finds out whether a client can run pods without a pause container, and pods with a user namespace.
type Check struct {
	Docker client.APIClient
	// Allocations and NomadFiles are as in [Manager].
	Allocations string
	NomadFiles  func() []string
	// StoreDirs returns where containerd keeps Docker's images, which can be outside Docker's data.
	StoreDirs func(context.Context) ([]string, error)

	verdict Verdict
	// basis is what the verdict depends on. It holds until that changes, or until due.
	basis string
	due   time.Time
}

// Verdict is the result of a [Check].
type Verdict struct {
	// Problem is why no pod can do without a pause container, or empty.
	Problem string
	// Users is the value of [podns.UsersMeta].
	Users string
}

// Verdict is cheap enough for a call each second. hasNetwork is true if netbridge reports that it works.
func (c *Check) Verdict(ctx context.Context, hasNetwork bool) Verdict {
	runc, _ := runcpath.Find("runc") // checkUsers reports it
	var st unix.Stat_t
	_ = unix.Stat(runc, &st)
	basis := fmt.Sprint(hasNetwork, runc, st.Ino, st.Ctim)
	if basis == c.basis && time.Now().Before(c.due) {
		return c.verdict
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	answer, err := c.Docker.Info(ctx, client.InfoOptions{})
	if c.basis, c.due = basis, time.Now().Add(5*time.Second); err != nil {
		return c.verdict // Nomad places no container here meanwhile
	}
	v := Verdict{Users: podns.UsersReady}
	if err := c.checkNamespaces(answer.Info, hasNetwork); err != nil {
		v.Problem, v.Users = err.Error(), err.Error()
	} else if err := c.checkUsers(ctx, answer.Info, runc); err != nil {
		v.Users = err.Error()
	}
	if ctx.Err() == nil {
		c.verdict, c.due = v, time.Now().Add(10*time.Minute)
	}
	if v.Problem != "" {
		c.due = time.Now().Add(time.Minute)
	}
	return c.verdict
}

func (c *Check) checkNamespaces(docker system.Info, hasNetwork bool) error {
	if slices.Contains(docker.SecurityOptions, "name=userns") {
		return errors.New("the daemon of Docker has userns-remap")
	}
	if hasNetwork {
		n, err := findNetwork(c.NomadFiles())
		if err != nil {
			return err
		}
		for _, p := range n.config.Plugins {
			if _, err := invoke.FindInPath(p.Network.Type, n.plugins); err != nil {
				return fmt.Errorf("follow Nomad's cni_path: %w", err)
			}
		}
	}
	trial := podns.Of("trial-" + rand.Text())
	defer func() { _ = trial.Remove() }() // it is in memory
	if err := mountDir(trial); err != nil {
		return err
	}
	return podfs.CheckVisible(string(trial))
}

func (c *Check) checkUsers(ctx context.Context, docker system.Info, runc string) error {
	var features struct {
		Linux struct {
			MountExtensions struct{ IDMap struct{ Enabled bool } }
		}
	}
	out, _ := exec.CommandContext(ctx, runc, "features").Output() // runc 1.0 lacks the command
	if json.Unmarshal(out, &features) != nil || !features.Linux.MountExtensions.IDMap.Enabled {
		return fmt.Errorf("%s has no idmapped mounts: install runc 1.2 or later", cmp.Or(runc, "runc"))
	}
	if !strings.HasPrefix(docker.Driver, "overlay") {
		return fmt.Errorf("the storage driver of Docker is %s: use overlay2 or overlayfs", docker.Driver)
	}
	store, _ := c.StoreDirs(ctx) // the watch of the disks reports the error
	return withNamespaces(0, firstID, func(proc string) error {
		users, err := os.Open(filepath.Join(proc, "user"))
		if err != nil {
			return err
		}
		defer users.Close()
		if !canMap(podfiles.Root, users) {
			return errors.New("the kernel has no idmapped mounts of tmpfs: install Linux 6.3 or later")
		}
		for _, dir := range append([]string{c.Allocations, docker.DockerRootDir}, store...) {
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
