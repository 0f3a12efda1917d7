package devcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	deploydev "github.com/nomad-kubelet/nomad-kubelet/deploy/dev"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// vmPodKernel returns the kernel of the demo VM, as a value of [vmpod.Flag]. With emulation, it boots in half the time
// of a distribution's usual one, and a machine need not have any. programs is the directory of our programs.
func (c *Cluster) vmPodKernel(ctx context.Context, programs string) (string, error) {
	root, err := FetchVMPodKernel(ctx, c.opts.VMCacheDir)
	if err != nil {
		return "", err
	}
	kernel, err := vmPackages(root).only("boot/vmlinuz-*")
	if err == nil {
		_, err = vmparts.Find(kernel, programs)
	}
	return kernel, err
}

// FetchVMPodKernel downloads the kernel of VM pods and virtiofsd, unless they are in the cache. It returns the directory
// with their files.
func FetchVMPodKernel(ctx context.Context, cache string) (root string, err error) {
	root, err = filepath.Abs(VMCache(cache) + "-kernel")
	if err := errors.Join(err, os.MkdirAll(cache, 0o755)); err != nil {
		return "", err
	}
	lock, err := filelock.Exclusive(ctx, filepath.Join(cache, "kernel.lock"))
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if !exists(root) {
		err = unpackKernel(ctx, root)
	}
	if err == nil && !exists(filepath.Join(root, vmparts.VirtiofsdFile)) {
		err = unpackVirtiofsd(ctx, root)
	}
	return root, err
}

// unpackKernel creates a directory with boot and lib/modules.
func unpackKernel(ctx context.Context, root string) error {
	work := root + "-build"
	defer os.RemoveAll(work)
	if err := errors.Join(os.RemoveAll(work), os.MkdirAll(work+"/made/lib", 0o755)); err != nil {
		return err
	}
	packages, err := unpackVMPackages(ctx, work)
	if err != nil {
		return err
	}
	kernel, err := packages.only("boot/vmlinuz-*")
	if err != nil {
		return err
	}
	if err := errors.Join(
		os.Rename(packages.path("boot"), work+"/made/boot"), os.Rename(packages.path("lib/modules"), work+"/made/lib/modules"),
	); err != nil {
		return err
	}
	if err := run(ctx, work, "depmod", "-b", "made", strings.TrimPrefix(filepath.Base(kernel), "vmlinuz-")); err != nil {
		return err
	}
	return os.Rename(work+"/made", root)
}

// unpackVirtiofsd puts that program where [vmparts.Virtiofsd] looks first.
func unpackVirtiofsd(ctx context.Context, root string) error {
	work := root + "-build"
	defer os.RemoveAll(work)
	if err := errors.Join(os.RemoveAll(work), os.CopyFS(work, deploydev.Scripts)); err != nil {
		return err
	}
	return run(ctx, work, "sh", "virtiofsd.sh", filepath.Join(root, vmparts.VirtiofsdFile))
}
