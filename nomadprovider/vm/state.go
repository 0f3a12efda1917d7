package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The directory vmspec.State is usually a volume. A container may have written anything to it, and qemu opens its files
// as root. So each file is checked before a VM uses it. No container can use the volume while the VM has it.

const (
	// machineFile has the VM's [vmspec.Machine].
	machineFile = "local/.k8s/machine"
	// imageFile has the name of the image from which the root disk was made.
	imageFile = vmspec.State + "/image"
	// dataDisk is the disk of a claim that a VM has mounted.
	dataDisk = vmspec.State + "/disk.img"
	// partialPattern is the name of the files that [durableFile] has not finished.
	partialPattern = "..vm-*"
)

// machine returns what [VM.Prepare] has saved. It is zero for most VMs.
func (v *VM) machine() (m vmspec.Machine, err error) {
	data, err := os.ReadFile(v.path(machineFile))
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	} else if err != nil {
		return m, err
	}
	return m, json.Unmarshal(data, &m)
}

// HasScreen reports whether the pod has asked for a screen.
func (v *VM) HasScreen() bool {
	m, _ := v.machine() // zero after an error
	return m.Screen
}

// Prepare creates the root disk and the UEFI variables of a machine, unless they exist, and saves the description for
// the next start. For a [vmspec.Root], [vmspec.State] must be a link to the volume.
func (v *VM) Prepare(ctx context.Context, m vmspec.Machine) error {
	if old, err := v.machine(); err == nil && reflect.DeepEqual(old, m) {
		return nil
	}
	if m.TPMUser != 0 {
		if _, err := findSwtpm(); err != nil {
			return err
		}
	}
	if err := os.Mkdir(v.path(vmspec.State), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	left, _ := filepath.Glob(filepath.Join(v.path(vmspec.State), partialPattern)) // the pattern is valid
	for _, partial := range left {
		if err := os.RemoveAll(partial); err != nil {
			return err
		}
	}
	if m.Root != nil {
		if err := v.makeRoot(ctx, m.Root); err != nil {
			return fmt.Errorf("root disk in claim %s: %w", m.Root.Claim, err)
		}
	}
	if m.FirmwareVars != "" {
		if err := v.makeFirmwareVars(m.FirmwareVars); err != nil {
			return fmt.Errorf("UEFI variables: %w", err)
		}
	}
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return writeDurable(v.path(machineFile), data)
}

// makeRoot creates the root disk from its image. It never changes a disk that exists.
func (v *VM) makeRoot(ctx context.Context, root *vmspec.Root) error {
	disk := v.path(vmspec.RootDisk)
	if err := checkQcow2(disk); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Lstat(v.path(dataDisk)); err == nil {
		return errors.New("the claim has the raw disk of a mounted volume, which is not converted: " +
			"use a new claim for the root disk, and keep this one in volumeMounts")
	}
	if err := writeDurable(v.path(imageFile), []byte(root.Image)); err != nil {
		return err
	}
	if root.Base == "" {
		data, err := overlay(uint64(root.SizeMB)*mebibyte, "", "")
		if err != nil {
			return err
		}
		return writeDurable(disk, data)
	}
	base := v.absolute(root.Base)
	format, size, err := inspect(base)
	if err != nil {
		return fmt.Errorf("image %s: %w", root.Image, err)
	}
	if need := divideUp(size, mebibyte); need > uint64(root.SizeMB) {
		return fmt.Errorf("image %s has %d MiB, but the claim only %d MiB: raise the claim's resources.requests.storage",
			root.Image, need, root.SizeMB)
	}
	from, err := os.Open(base)
	if err != nil {
		return err
	}
	defer from.Close()
	return durableFile(disk, func(to *os.File) error { return copyAsQcow2(ctx, to, from, format, size) })
}

func (v *VM) makeFirmwareVars(template string) error {
	at := v.path(vmspec.FirmwareVars)
	if err := checkFile(at); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	from, err := os.Open(template)
	if err != nil {
		return err
	}
	defer from.Close()
	return durableFile(at, func(to *os.File) error { _, err := io.Copy(to, from); return err })
}

// absolute resolves a path that may be relative to the task's directory.
func (v *VM) absolute(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return v.path(path)
}

// checkFile returns an error unless a path in a volume is a regular file of that volume.
func checkFile(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	return checkRegular(path, info)
}

// checkQcow2 is [checkFile] for a qcow2 file, which must not refer to other files.
func checkQcow2(path string) error {
	if err := checkFile(path); err != nil {
		return err
	}
	format, _, err := inspect(path)
	if err == nil && format != "qcow2" {
		err = errors.New("is not in qcow2 format: convert it with qemu-img convert")
	}
	if err != nil {
		return fmt.Errorf("%s %w", filepath.Base(path), err)
	}
	return nil
}

// readSmall reads the beginning of a file in a volume.
func readSmall(path string) ([]byte, error) {
	if err := checkFile(path); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 64<<10))
}

func writeDurable(path string, data []byte) error {
	return durableFile(path, func(f *os.File) error { _, err := f.Write(data); return err })
}

// durableFile replaces a file. After a crash of the machine, the file is the old one or the complete new one.
func durableFile(path string, fill func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), partialPattern)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // has no effect after the rename
	if err := errors.Join(fill(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	return renameDurable(f.Name(), path)
}

func renameDurable(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
