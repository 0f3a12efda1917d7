package diskfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/uefi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The directory vmspec.State is usually a volume. A container may have written anything to it, and qemu opens its files
// as root. So each file is checked before a VM uses it. No container can use the volume while the VM has it.

const (
	// ImageFile has the name of the image from which the root disk was made.
	ImageFile = vmspec.State + "/image"
	// MachineFile has the version of the machine, from 3 on. Unlike the attribute of a volume, a copy has it, too.
	MachineFile = vmspec.State + "/machine"
	// DataDisk is the disk of a claim that a VM has mounted.
	DataDisk = vmspec.State + "/disk.img"
)

// FillState creates the root disk and the UEFI variables, unless they exist.
func (dir Dir) FillState(ctx context.Context, m vmspec.Machine) error {
	if err := safefile.InDir(dir.Path(vmspec.State), removePartial); err != nil {
		return err
	}
	if m.Root != nil {
		if err := dir.makeRoot(ctx, m.Root); err != nil {
			return fmt.Errorf("root disk in claim %s: %w", m.Root.Claim, err)
		}
	}
	if m.UEFI {
		if err := dir.linkUEFI(uefi.System.Find()); err != nil {
			return fmt.Errorf("UEFI firmware: %w", err)
		}
	} else if m.FirmwareVars != "" {
		if err := dir.makeFirmwareVars(m.FirmwareVars); err != nil {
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

// ErrNoRoot means that qemu needs a root volume, which the pod no longer names.
var ErrNoRoot = errors.New("annotation nomad-kubelet.io/vm-root-volume has changed: restore it, or delete the pod")

// makeRoot creates the root disk from its image. It never changes a disk that exists.
func (dir Dir) makeRoot(ctx context.Context, root *vmspec.Root) error {
	disk := dir.Path(vmspec.RootDisk)
	if err := CheckQcow2(disk); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if root.SizeMB == 0 {
		return ErrNoRoot
	}
	if err := dir.checkUnused(root); err != nil {
		return err
	}
	if err := dir.noteMachine(root); err != nil {
		return err
	}
	if err := dir.copyRoot(ctx, root, disk); err != nil {
		return err
	}
	return safefile.Write(dir.Path(ImageFile), []byte(root.Image))
}

func (dir Dir) noteMachine(root *vmspec.Root) error {
	if root.Definition == 0 {
		return safefile.Remove(dir.Path(MachineFile))
	}
	return safefile.Write(dir.Path(MachineFile), []byte(strconv.Itoa(root.Definition)))
}

// NeedsEarlierMachine reports whether the guest of a root disk knows other hardware than the VM has. If the pod has asked
// for that hardware, the disk belongs to it from now on.
func (dir Dir) NeedsEarlierMachine(root *vmspec.Root) bool {
	if root.Definition == 0 || dir.Has(MachineFile) {
		return false
	}
	if root.Asked {
		_ = dir.noteMachine(root) // a VM can start on a full disk, and the next pod tries again
	}
	return !root.Asked
}

// checkUnused returns an error if a claim without a root disk has files that are not a VM's.
func (dir Dir) checkUnused(root *vmspec.Root) error {
	if dir.Has(DataDisk) {
		return errors.New("the claim has the raw disk of a mounted volume, which is not converted: " +
			"use a new claim for the root disk, and keep this one in volumeMounts")
	}
	allowed := []string{vmspec.State + "/lost+found", vmspec.FirmwareVars, vmspec.TPMState, MachineFile}
	if image, err := safefile.ReadSmall(dir.Path(ImageFile)); err == nil && string(image) == root.Image {
		allowed = append(allowed, ImageFile) // an earlier release writes it before the disk
	}
	return safefile.InDir(dir.Path(vmspec.State), func(d *safedir.Dir) error {
		return d.Each(func(name string) error {
			file, kind := filepath.Join(vmspec.State, name), ""
			if slices.Contains(allowed, file) {
				return nil
			}
			if errors.Is(safefile.Check(dir.Path(file)), safedir.ErrNotRegular) {
				kind = " (not a regular file)"
			}
			return fmt.Errorf("the claim has no root disk, but has %q%s: use a new claim, or empty this one", name, kind)
		})
	})
}

func (dir Dir) copyRoot(ctx context.Context, root *vmspec.Root, disk string) error {
	if root.Base == "" {
		data, err := Overlay(uint64(root.SizeMB)*mebibyte, "", "")
		if err != nil {
			return err
		}
		return safefile.Write(disk, data)
	}
	base := dir.Path(root.Base)
	format, size, err := Inspect(base)
	if err != nil {
		return fmt.Errorf("image %s: %w", root.Image, err)
	}
	if need := DivideUp(size, mebibyte); need > uint64(root.SizeMB) {
		return fmt.Errorf("image %s has %d MiB, but the claim only %d MiB: raise the claim's resources.requests.storage "+
			"(--disk %dGi)", root.Image, need, root.SizeMB, DivideUp(need, 1<<10))
	}
	from, err := os.Open(base)
	if err != nil {
		return err
	}
	defer from.Close()
	if format == "qcow2" && vmupload.Is(root.Image) { // nobody else needs that file
		err := safefile.WithEntry(disk, func(d *safedir.Dir, name string) error { return d.Take(name, from) })
		if !errors.Is(err, syscall.EXDEV) {
			return err
		}
	}
	return safefile.Replace(disk, func(to *os.File) error { return copyAsQcow2(ctx, to, from, format, size) })
}

func (dir Dir) makeFirmwareVars(template string) error {
	at := dir.Path(vmspec.FirmwareVars)
	if err := safefile.Check(at); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	from, err := os.Open(template)
	if err != nil {
		return err
	}
	defer from.Close()
	return safefile.Replace(at, func(to *os.File) error { _, err := io.Copy(to, from); return err })
}

// MakeMemoryDisk gives qemu a valid vmspec.MemoryDisk, if it needs one. It keeps only one that may be resumed.
func (dir Dir) MakeMemoryDisk(needed bool) error {
	if err := CheckQcow2(dir.Path(vmspec.RootDisk)); err != nil {
		return err // a claim that is refused stays as it is
	}
	disk := dir.Path(vmspec.MemoryDisk)
	if safefile.Check(dir.Path(SavedFile)) == nil && needed && CheckQcow2(disk) == nil {
		return nil
	}
	if err := safefile.Remove(disk); err != nil || !needed {
		return err
	}
	data, err := Overlay(mebibyte, "", "")
	if err != nil {
		return err
	}
	return safefile.Write(disk, data)
}
