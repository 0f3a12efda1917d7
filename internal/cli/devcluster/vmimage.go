package devcluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// The files of the demo VM. They exist while a cluster with [Options.VMImage] is running. The disk image can boot by
// itself, but the VM boots faster with the separate kernel and initrd.
const (
	VMImageDir   = "/var/lib/nomad-kubelet/images"
	VMImagePath  = VMImageDir + "/demo.img"
	VMKernelPath = VMImageDir + "/demo.vmlinuz"
	VMInitrdPath = VMImageDir + "/demo.initrd"
)

// vmImageFiles maps the installed path of each VM file to its file name in the cache directory.
var vmImageFiles = map[string]string{VMImagePath: "disk", VMKernelPath: "vmlinuz", VMInitrdPath: "initrd"}

// The Debian packages in the VM.
const (
	kernelPackage = "linux-image-cloud-amd64"
	agentPackage  = "qemu-guest-agent"
)

const (
	mebibyte  = 1 << 20
	imageSize = 32 * mebibyte
	// The partition starts at 1 MiB, as with common partitioning tools.
	partitionStart = 1 * mebibyte
	sectorSize     = 512
)

// VMCache returns the subdirectory of the cache that holds the demo VM.
func VMCache(dir string) string { return filepath.Join(dir, "vm-"+vmVersion()) }

// BuildVMImage builds the VM's files, unless they are in the cache. It downloads Debian
// packages.
func BuildVMImage(ctx context.Context, cache string) error {
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return err
	}
	lock, err := filelock.Exclusive(ctx, filepath.Join(cache, "vm.lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	if exists(VMCache(cache)) {
		return nil
	}
	if err := buildVMImage(ctx, filepath.Join(cache, "vm-build"), VMCache(cache)); err != nil {
		return fmt.Errorf("build the image of the demo VM: %w", err)
	}
	return nil
}

// installVMImage copies the VM's files to [VMImageDir].
func (c *Cluster) installVMImage(ctx context.Context) error {
	return c.step("VM image", func() (string, error) {
		if err := BuildVMImage(ctx, c.opts.VMCacheDir); err != nil {
			return "", err
		}
		if err := os.MkdirAll(VMImageDir, 0o755); err != nil {
			return "", err
		}
		for at, name := range vmImageFiles {
			if err := copyFile(filepath.Join(VMCache(c.opts.VMCacheDir), name), at, 0o644); err != nil {
				return "", err
			}
		}
		return VMImageDir, nil
	})
}

// buildVMImage builds the disk, kernel and initrd of the demo VM, and moves them to the directory out. The disk has
// one FAT partition with the syslinux boot loader, Debian's cloud kernel and the initrd. The initrd contains the
// complete system. The build mounts nothing.
func buildVMImage(ctx context.Context, work, out string) error {
	if runtime.GOARCH != "amd64" {
		return fmt.Errorf("architecture %s is not supported", runtime.GOARCH)
	}
	if err := os.RemoveAll(work); err != nil {
		return err
	}
	if err := os.MkdirAll(work, 0o755); err != nil {
		return err
	}
	defer os.RemoveAll(work)
	kernel, modules, err := fetchKernel(ctx, work)
	if err != nil {
		return err
	}
	agent, err := fetchAgent(ctx, work)
	if err != nil {
		return err
	}
	initrd, err := initramfs(modules, agent)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(work, "initrd"), initrd, 0o644); err != nil {
		return err
	}
	const boot = "DEFAULT demo\nPROMPT 0\nLABEL demo\n LINUX vmlinuz\n INITRD initrd\n" +
		" APPEND console=ttyS0 quiet panic=10\n"
	if err := os.WriteFile(filepath.Join(work, "syslinux.cfg"), []byte(boot), 0o644); err != nil {
		return err
	}
	disk := filepath.Join(work, "disk")
	if err := partitionedDisk(disk); err != nil {
		return err
	}
	partition := fmt.Sprintf("%s@@%d", disk, partitionStart)
	sectors := fmt.Sprint(partitionStart / sectorSize)
	for _, args := range [][]string{
		{"mkfs.fat", "-F", "16", "--offset", sectors, "-h", sectors, "-n", "DEMO",
			disk, fmt.Sprint((imageSize - partitionStart) / 1024)},
		{"mcopy", "-i", partition, kernel, "::vmlinuz"},
		{"mcopy", "-i", partition, filepath.Join(work, "initrd"), filepath.Join(work, "syslinux.cfg"), "::"},
		{"syslinux", "--install", "--offset", fmt.Sprint(partitionStart), disk},
	} {
		if err := run(ctx, work, args...); err != nil {
			return err
		}
	}
	if err := os.Rename(kernel, filepath.Join(work, "vmlinuz")); err != nil {
		return err
	}
	made := filepath.Join(work, "made")
	if err := os.Mkdir(made, 0o755); err != nil {
		return err
	}
	for _, name := range vmImageFiles {
		if err := os.Rename(filepath.Join(work, name), filepath.Join(made, name)); err != nil {
			return err
		}
	}
	return os.Rename(made, out)
}

// fetchKernel unpacks Debian's kernel package without installing it.
func fetchKernel(ctx context.Context, work string) (kernel, modules string, err error) {
	name := kernelPackage
	if !inImage() {
		if name, err = kernelDependency(ctx, work); err != nil {
			return "", "", err
		}
	}
	root, err := unpack(ctx, work, name)
	if err != nil {
		return "", "", err
	}
	kernels, _ := filepath.Glob(filepath.Join(root, "boot/vmlinuz-*"))
	dirs, _ := filepath.Glob(filepath.Join(root, "*lib/modules/*/kernel"))
	if len(dirs) == 0 {
		dirs, _ = filepath.Glob(filepath.Join(root, "usr/lib/modules/*/kernel"))
	}
	if len(kernels) != 1 || len(dirs) != 1 {
		return "", "", fmt.Errorf("package %s has %d kernels and %d directories of modules, want one of each",
			name, len(kernels), len(dirs))
	}
	return kernels[0], dirs[0], nil
}

// kernelDependency returns the package that has the files of [kernelPackage].
func kernelDependency(ctx context.Context, work string) (string, error) {
	depends, err := exec.CommandContext(ctx, "apt-cache", "depends", kernelPackage).Output()
	if err != nil || len(depends) == 0 {
		// Download the package lists and try again. The machine may have no lists yet.
		if err := run(ctx, work, "apt-get", "update", "-q"); err != nil {
			return "", err
		}
		if depends, err = exec.CommandContext(ctx, "apt-cache", "depends", kernelPackage).Output(); err != nil {
			return "", fmt.Errorf("find package %s: %w", kernelPackage, err)
		}
	}
	name := ""
	for _, line := range strings.Split(string(depends), "\n") {
		dep, ok := strings.CutPrefix(strings.TrimSpace(line), "Depends: ")
		if ok && strings.HasPrefix(dep, "linux-image-") {
			name = dep
		}
	}
	if name == "" {
		return "", fmt.Errorf("package %s does not depend on a kernel", kernelPackage)
	}
	return name, nil
}

// fetchAgent unpacks Debian's qemu-guest-agent without installing it.
func fetchAgent(ctx context.Context, work string) (program string, err error) {
	root, err := unpack(ctx, work, agentPackage)
	if err != nil {
		return "", err
	}
	return filepath.Join(root, "usr/sbin/qemu-ga"), nil
}

// unpack downloads a Debian package and unpacks it. The image of the container has the packages.
func unpack(ctx context.Context, work, name string) (root string, err error) {
	root = filepath.Join(work, name)
	if inImage() {
		return root, run(ctx, work, "dpkg-deb", "-x", filepath.Join(devspec.ImageFiles, name+".deb"), root)
	}
	// Turn off the sandbox of apt, because the sandbox user cannot write to this directory.
	if err := run(ctx, work, "apt-get", "-o", "APT::Sandbox::User=root", "download", name); err != nil {
		return "", err
	}
	debs, _ := filepath.Glob(filepath.Join(work, name+"_*.deb"))
	if len(debs) != 1 {
		return "", fmt.Errorf("apt-get download %s: got %d files, want 1", name, len(debs))
	}
	return root, run(ctx, work, "dpkg-deb", "-x", debs[0], root)
}

// partitionedDisk writes a disk image with boot code and one active, empty partition.
func partitionedDisk(path string) error {
	mbr := make([]byte, sectorSize)
	code, err := os.ReadFile("/usr/lib/syslinux/mbr/mbr.bin")
	if err != nil {
		return fmt.Errorf("read the boot code (package syslinux-common): %w", err)
	}
	copy(mbr[:440], code)
	entry := mbr[446:462]
	entry[0] = 0x80 // active
	entry[4] = 0x0e // FAT16 with LBA
	// Set the partition's first and last CHS (cylinder, head, sector) address to the maximum. This value means that
	// the sector numbers (LBA) below apply instead.
	copy(entry[1:4], []byte{0xfe, 0xff, 0xff})
	copy(entry[5:8], []byte{0xfe, 0xff, 0xff})
	binary.LittleEndian.PutUint32(entry[8:], partitionStart/sectorSize)
	binary.LittleEndian.PutUint32(entry[12:], (imageSize-partitionStart)/sectorSize)
	mbr[510], mbr[511] = 0x55, 0xaa
	if err := os.WriteFile(path, mbr, 0o644); err != nil {
		return err
	}
	return os.Truncate(path, imageSize)
}

func run(ctx context.Context, dir string, args ...string) error {
	path := lookPath(args[0])
	if path == "" {
		return fmt.Errorf("%s is not installed", args[0])
	}
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "MTOOLS_SKIP_CHECK=1", "PATH="+searchPath())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, indent(strings.TrimSpace(string(out))))
	}
	return nil
}

// copyFile replaces dst atomically.
func copyFile(src, dst string, mode os.FileMode) error {
	data, err := os.ReadFile(src)
	if err != nil {
		return err
	}
	if err := os.WriteFile(dst+".new", data, mode); err != nil {
		return err
	}
	return os.Rename(dst+".new", dst)
}
