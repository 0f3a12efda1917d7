package devcluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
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

// vmBootConfig is syslinux.cfg. The last two arguments shorten an emulated boot. The kernel's check of the timer fails
// on a busy machine.
const vmBootConfig = "DEFAULT demo\nPROMPT 0\nLABEL demo\n LINUX vmlinuz\n INITRD initrd\n" +
	" APPEND console=ttyS0 quiet panic=10 no_timer_check cryptomgr.notests no5lvl\n"

const (
	mebibyte  = 1 << 20
	imageSize = 32 * mebibyte
	// The partition starts at 1 MiB, as with common partitioning tools.
	partitionStart = 1 * mebibyte
	sectorSize     = 512
	// vmLabel is at byte 43 of the partition.
	vmLabel = "DEMO"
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
	work, err := filepath.Abs(work)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(work); err != nil {
		return err
	}
	if err := os.MkdirAll(work, 0o755); err != nil {
		return err
	}
	defer os.RemoveAll(work)
	packages, err := unpackVMPackages(ctx, work)
	if err != nil {
		return err
	}
	kernel, err := packages.only("boot/vmlinuz-*")
	if err != nil {
		return err
	}
	initrd, err := initramfs(packages)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(work, "initrd"), initrd, 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(work, "syslinux.cfg"), []byte(vmBootConfig), 0o644); err != nil {
		return err
	}
	disk := filepath.Join(work, "disk")
	if err := partitionedDisk(disk, packages); err != nil {
		return err
	}
	partition := fmt.Sprintf("%s@@%d", disk, partitionStart)
	sectors := fmt.Sprint(partitionStart / sectorSize)
	for _, args := range [][]string{
		{"mkfs.fat", "-F", "16", "--offset", sectors, "-h", sectors, "-n", vmLabel,
			disk, fmt.Sprint((imageSize - partitionStart) / 1024)},
		{"mcopy", "-i", partition, kernel, "::vmlinuz"},
		{"mcopy", "-i", partition, filepath.Join(work, "initrd"), filepath.Join(work, "syslinux.cfg"), "::"},
		packages.command("usr/bin/syslinux", "--install", "--offset", fmt.Sprint(partitionStart), disk),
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

// partitionedDisk writes a disk image with boot code and one active, empty partition.
func partitionedDisk(path string, packages vmPackages) error {
	mbr := make([]byte, sectorSize)
	code, err := os.ReadFile(packages.path("usr/lib/syslinux/mbr/mbr.bin"))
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
	// An interruption also ends the programs that a script has started, and lets it remove its files.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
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
