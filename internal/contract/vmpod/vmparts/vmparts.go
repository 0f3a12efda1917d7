// Package vmparts finds what a client needs for the VM of an ordinary pod.
package vmparts

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
)

// Parts are the files of a client from which the VM is made.
type Parts struct {
	Qemu, Virtiofsd string
	// Unfit is the error of [Virtiofsd]. No VM must boot then. It is no error of [Find], because Docker must keep the
	// runtime for the VMs that run.
	Unfit error
	// Kernel is the image, and Modules the directory of its modules. That has the kernel's version as its name.
	Kernel, Modules string
	// BootModules are the files of the modules that the guest needs before it has the others, in their order.
	BootModules []string
	// These programs run in the guest.
	Runc, Modprobe, Guest string
}

// RHELQemu is the only name of qemu on RHEL and its relatives.
const RHELQemu = "/usr/libexec/qemu-kvm"

// lookPath returns the path of the first program that exists, or "".
func lookPath(names ...string) string {
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// Find returns the parts. kernel is the value of [vmpod.Flag], and programs the directory of our programs. The error has a
// line for each part that is missing.
func Find(kernel, programs string) (p Parts, err error) {
	if runtime.GOARCH != "amd64" {
		return p, errors.New("it needs an x86-64 machine")
	}
	p = Parts{
		Qemu: lookPath("qemu-system-x86_64", "/usr/bin/qemu-system-x86_64", RHELQemu),
		Runc: lookPath("runc", "/usr/sbin/runc"), Modprobe: lookPath("modprobe", "/sbin/modprobe"),
	}
	p.Virtiofsd, p.Unfit = Virtiofsd(kernel)
	p.Guest, err = shipped.FindGuest(programs)
	for _, need := range [][3]string{
		{p.Qemu, "qemu-system-x86_64", "qemu-system-x86 (qemu-kvm on RHEL)"},
		{p.Virtiofsd, "virtiofsd", "virtiofsd 1.5 or later"},
		{p.Runc, "runc", "runc"}, {p.Modprobe, "modprobe", "kmod"},
	} {
		if need[0] == "" {
			err = errors.Join(err, fmt.Errorf("%s is missing: install %s", need[1], need[2]))
		}
	}
	return p, errors.Join(err, p.findKernel(kernel))
}

// ownKernel returns the running kernel. If an upgrade has deleted that, it returns the newest one.
func ownKernel() string {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // after an error, no kernel is the running one
	running := "/boot/vmlinuz-" + strings.TrimSpace(string(release))
	all, _ := filepath.Glob("/boot/vmlinuz-*") // the pattern is valid
	if len(all) == 0 || slices.Contains(all, running) {
		return running
	}
	written := func(path string) (at int64) {
		if info, err := os.Stat(path); err == nil {
			at = info.ModTime().Unix()
		}
		return at
	}
	return slices.MaxFunc(all, func(a, b string) int { return cmp.Compare(written(a), written(b)) })
}

// findKernel expects ROOT/boot/vmlinuz-VERSION beside ROOT/lib/modules/VERSION.
func (p *Parts) findKernel(kernel string) (err error) {
	if kernel == vmpod.OwnKernel {
		kernel = ownKernel()
	}
	version, named := strings.CutPrefix(filepath.Base(kernel), "vmlinuz-")
	if !named || !filepath.IsAbs(kernel) {
		return fmt.Errorf("the kernel %q must be an absolute path that ends with boot/vmlinuz-VERSION", kernel)
	}
	if _, err := os.Stat(kernel); err != nil {
		return fmt.Errorf("the kernel %s is missing: install your distribution's, or name one with --vm-kernel", kernel)
	}
	p.Kernel, p.Modules = kernel, filepath.Join(kernel, "../../lib/modules", version)
	p.BootModules, err = withDependencies(p.Modules, "virtio_pci", "virtiofs", "virtio_console", "virtio_net", "virtio_balloon")
	return err
}

// withDependencies returns the files of the modules that are not built in, each after those that it needs.
func withDependencies(dir string, names ...string) (files []string, err error) {
	table, err := os.ReadFile(filepath.Join(dir, "modules.dep"))
	if err != nil {
		return nil, fmt.Errorf("%s has no modules.dep: install the kernel's modules, or run depmod", dir)
	}
	builtIn, _ := os.ReadFile(filepath.Join(dir, "modules.builtin")) // a kernel need not have any
	for _, name := range names {
		found := strings.Contains(string(builtIn), "/"+name+".ko\n")
		for line := range strings.Lines(string(table)) {
			file, needs, _ := strings.Cut(line, ":")
			if !strings.HasPrefix(filepath.Base(file), name+".ko") {
				continue
			}
			found = true
			for _, f := range slices.Backward(append([]string{file}, strings.Fields(needs)...)) {
				if f = filepath.Join(dir, f); !slices.Contains(files, f) {
					files = append(files, f)
				}
			}
		}
		if !found {
			return nil, fmt.Errorf("%s lacks the module %s: install all modules of the kernel", dir, name)
		}
	}
	return files, nil
}
