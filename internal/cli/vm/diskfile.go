package vm

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A diskFile is a disk on the user's machine.
type diskFile struct {
	*os.File
	size   int64
	inside diskformat.Summary
}

// openDisk refuses what the agent would refuse after the upload, as far as the header tells.
func openDisk(path string) (_ *diskFile, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	d := &diskFile{File: f}
	if err := d.inspect(); err != nil {
		return nil, errors.Join(fmt.Errorf("%s %w", path, err), f.Close())
	}
	return d, nil
}

func (d *diskFile) inspect() (err error) {
	if info, err := d.Stat(); err != nil || info.IsDir() {
		return errors.New("is not a file")
	} else if d.size, err = d.Seek(0, io.SeekEnd); err != nil {
		return errors.New("cannot be read twice: save the output of a pipe to a file first")
	}
	format, err := diskformat.Of(d, d.size)
	switch {
	case err != nil:
		return err
	case !format.Native() && !format.Foreign() && !format.Packed():
		return format.Refusal()
	case format == diskformat.Raw && (d.size == 0 || d.size%diskformat.Sector != 0):
		return errors.New("is not a disk image in a known format")
	}
	var backing [8]byte
	_, _ = d.ReadAt(backing[:], 8) // a short file has zeroes, and the agent refuses it
	switch d.inside = diskformat.Peek(d, d.size); {
	case format == diskformat.Qcow2 && backing != [8]byte{}:
		return errors.New("is a qcow2 disk that consists of more than one file: " + diskformat.ConvertIt)
	case d.inside.Size > volumesize.Largest:
		return fmt.Errorf("has a disk of %s: shrink it to %s", wholeGi(d.inside.Size), wholeGi(volumesize.Largest))
	case d.inside.Size > diskformat.MostUnpacked && format.Foreign() && format != diskformat.FixedVHD:
		return fmt.Errorf("is %s of more than %s: %s", format, wholeGi(diskformat.MostUnpacked), diskformat.ConvertIt)
	}
	return diskformat.CheckWhole(d, d.size, format)
}

// checkFirmware refuses a disk that cannot boot with the firmware of a VM. d may be nil.
func (d *diskFile) checkFirmware(t *corev1.PodTemplateSpec) error {
	switch uefi := t.Annotations[translate.AnnotationVMFirmware] != ""; {
	case d == nil || t.Annotations[translate.AnnotationVMKernel] != "":
	case d.inside.Boot == diskformat.BootOnlyUEFI && !uefi:
		return fmt.Errorf("--disk-file: %s has an EFI system partition, but no boot loader for a BIOS: add --uefi", d.Name())
	case d.inside.Boot == diskformat.BootOnlyBIOS && uefi:
		return fmt.Errorf("--uefi: %s has a boot loader for a BIOS, but no EFI system partition: remove --uefi", d.Name())
	}
	return nil
}

func (d *diskFile) image() string { return vmupload.Scheme + url.PathEscape(filepath.Base(d.Name())) }
