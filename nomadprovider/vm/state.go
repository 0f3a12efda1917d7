package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The directory vmspec.State is usually a volume. A container may have written anything to it, and qemu opens its files
// as root. So each file is checked before a VM uses it. No container can use the volume while the VM has it.

const (
	// imageFile has the name of the image from which the root disk was made.
	imageFile = vmspec.State + "/image"
	// dataDisk is the disk of a claim that a VM has mounted.
	dataDisk = vmspec.State + "/disk.img"
)

// Prepare creates the root disk and the UEFI variables of a machine, unless they exist, and saves the description for
// the next start. For a [vmspec.Root], [vmspec.State] must be a link to the volume. A later description cannot
// change the volume or the devices.
func (v *VM) Prepare(ctx context.Context, m vmspec.Machine) error {
	var old vmspec.Machine
	if err := readJSON(v.path(machineFile), &old); err != nil {
		return err
	}
	if m = v.update(old, m); reflect.DeepEqual(old, m) {
		return nil
	}
	if v.process.Load() == nil { // otherwise, the files are in use
		if err := v.makeState(ctx, m); err != nil {
			return err
		}
	}
	return writeJSON(v.path(machineFile), m)
}

// makeState creates [vmspec.State] and its files.
func (v *VM) makeState(ctx context.Context, m vmspec.Machine) error {
	if m.Root != nil && !exists(v.path(vmspec.State)) {
		return errNoRoot
	}
	if m.TPMUser != 0 {
		if _, err := findSwtpm(); err != nil {
			return err
		}
	}
	if err := os.Mkdir(v.path(vmspec.State), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return v.withClaim(v.path(vmspec.RootDisk), false, func() error { return v.fillState(ctx, m) })
}

func (v *VM) fillState(ctx context.Context, m vmspec.Machine) error {
	if err := inDir(v.path(vmspec.State), removePartial); err != nil {
		return err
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
	return nil
}

// removePartial removes the files that an interrupted agent has not finished.
func removePartial(d *safedir.Dir) error {
	return d.Each(func(name string) error {
		if !strings.HasPrefix(name, safedir.PartialPrefix) {
			return nil
		}
		return d.RemoveAll(name)
	})
}

var errNoRoot = errors.New("annotation nomad-kubelet.io/vm-root-volume has changed: restore it, or delete the pod")

// makeRoot creates the root disk from its image. It never changes a disk that exists.
func (v *VM) makeRoot(ctx context.Context, root *vmspec.Root) error {
	disk := v.path(vmspec.RootDisk)
	if err := checkQcow2(disk); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if root.SizeMB == 0 {
		return errNoRoot
	}
	if err := v.checkUnused(root); err != nil {
		return err
	}
	if err := v.copyRoot(ctx, root, disk); err != nil {
		return err
	}
	return writeDurable(v.path(imageFile), []byte(root.Image))
}

// checkUnused returns an error if a claim without a root disk has files that are not a VM's.
func (v *VM) checkUnused(root *vmspec.Root) error {
	if exists(v.path(dataDisk)) {
		return errors.New("the claim has the raw disk of a mounted volume, which is not converted: " +
			"use a new claim for the root disk, and keep this one in volumeMounts")
	}
	allowed := []string{vmspec.State + "/lost+found", vmspec.FirmwareVars, vmspec.TPMState}
	if image, err := readSmall(v.path(imageFile)); err == nil && string(image) == root.Image {
		allowed = append(allowed, imageFile) // an earlier release writes it before the disk
	}
	return inDir(v.path(vmspec.State), func(d *safedir.Dir) error {
		return d.Each(func(name string) error {
			file, kind := filepath.Join(vmspec.State, name), ""
			if slices.Contains(allowed, file) {
				return nil
			}
			if errors.Is(checkFile(v.path(file)), safedir.ErrNotRegular) {
				kind = " (not a regular file)"
			}
			return fmt.Errorf("the claim has no root disk, but has %q%s: use a new claim, or empty this one", name, kind)
		})
	})
}

func (v *VM) copyRoot(ctx context.Context, root *vmspec.Root, disk string) error {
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
