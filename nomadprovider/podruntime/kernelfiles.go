package podruntime

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// stage returns the tree for [keeperapi.OpCreate]. The client's kernel enforces the flags of its mounts, so they hold
// for root in the pod's kernel, too.
func (c *inKernel) stage(d draft) (*os.File, error) {
	root, dir := c.rootOf(d.spec), filepath.Join(c.bundle, "tree")
	mounts, err := c.kernelMounts(d, root)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Mkdir(dir, 0o700), unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NODEV, "mode=0700")); err != nil {
		return nil, err
	}
	// The pod's kernel makes the root read-only itself, after it has created the mount points.
	if err := stageSource(&mount{Source: root.Path}, filepath.Join(dir, keeperapi.RootDir)); err != nil {
		return nil, fmt.Errorf("restrict the container's root: %w", err)
	}
	container := keeperapi.Container{
		Sources: map[string]keeperapi.Source{}, Rights: d.want.Kernel.Rights, Ephemeral: d.want.Allocation != "",
	}
	for i := range mounts {
		m, name := &mounts[i], strconv.Itoa(i)
		if !m.isBind() {
			continue
		}
		staged := m
		if share, shared := c.shareOf(*m, d.want.Kernel); shared {
			source := keeperapi.Source{Share: share}
			staged = new(bind(m.Source, m.Destination, !share.Writable))
			if share.Whole && m.whole != "" {
				staged.Source, source.SubPath = m.whole, m.subPath
			}
			container.Sources[name] = source
		}
		if err := stageSource(staged, filepath.Join(dir, name)); err != nil {
			return nil, fmt.Errorf("restrict the mount at %q: %w", m.Destination, err)
		}
		m.Source = name
	}
	spec := maps.Clone(d.spec)
	if err := spec.set("mounts", mounts); err != nil {
		return nil, err
	}
	if container.Target, err = c.target(d.want.Kernel.Target); err != nil {
		return nil, err
	}
	container.Spec, _ = json.Marshal(spec) // both have only what was decoded before
	data, _ := json.Marshal(container)
	if err := os.WriteFile(filepath.Join(dir, keeperapi.ContainerFile), data, 0o600); err != nil {
		return nil, err
	}
	tree, err := cloneTree(dir)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(tree), dir), unix.Unmount(dir, unix.MNT_DETACH) // runc needs none of these mounts
}

// kernelMounts returns the container's mounts, with what gVisor needs in addition.
func (c *inKernel) kernelMounts(d draft, root rootFS) ([]mount, error) {
	if c.runsc == "" {
		return slices.Clone(d.placed), nil
	}
	mounts, err := withTmpOnDisk(root, d.placed)
	if err != nil {
		return nil, fmt.Errorf("prepare the sandbox's /tmp: %w", err)
	}
	var cwd string
	if err := errors.Join(d.process.get("cwd", &cwd), checkPaths(root.Path, mounts, cwd)); err != nil {
		return nil, err
	}
	return c.withQuota(d, slices.Clone(mounts))
}

// shareOf returns how a mount is shared with the other containers, if it is.
func (c *inKernel) shareOf(m mount, want *podkernel.Spec) (share podkernel.Share, shared bool) {
	if m.Source == filepath.Join(c.bundle, shmDir) {
		return podkernel.Share{Name: podkernel.SharedMemory.Name, Held: true}, true
	}
	share, shared = want.Shares[m.Destination]
	if share.Writable && m.has("ro", "rro") && !m.mayWrite { // anyone who can submit Nomad jobs can ask for that
		return share, false
	}
	return share, shared && (share.Held || c.runsc == "")
}

// stageSource mounts a restricted copy of a source at a new path.
func stageSource(m *mount, at string) error {
	tree, err := cloneTree(m.Source)
	if err != nil {
		return err
	}
	if err := attach(tree, at); err != nil {
		return err
	}
	m.Source = at
	return confineMount(m)
}

func cloneTree(path string) (int, error) {
	return unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
}

// target returns Docker's ID of the running container of a task, or "" for no task.
func (c *inKernel) target(task string) (string, error) {
	if task == "" {
		return "", nil
	}
	run, err := podruns.System.Read(assume.ContainerName(c.keeper.Allocation, filepath.Base(task)))
	if err == nil && !run.Running() {
		err = fmt.Errorf("target container %q is not running", task)
	}
	return run.ID, err
}
