package vm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
)

// A diskFile is a disk on the user's machine.
type diskFile struct {
	*os.File
	// capacity is 0 if only unpacking would tell.
	size, capacity int64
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
	var head [diskformat.Sector]byte
	_, _ = d.ReadAt(head[:], 0) // a short file has zeroes, and the agent refuses it
	stated := map[diskformat.Format]uint64{
		diskformat.Raw: uint64(d.size), diskformat.FixedVHD: uint64(d.size) - diskformat.Sector,
		diskformat.Qcow2: binary.BigEndian.Uint64(head[24:]), diskformat.VHD: binary.BigEndian.Uint64(head[48:]),
		diskformat.VMDK: binary.LittleEndian.Uint64(head[12:]) * diskformat.Sector,
		diskformat.VDI:  binary.LittleEndian.Uint64(head[368:]),
	}[format]
	if d.capacity = int64(min(stated, 1<<60)); format == diskformat.Qcow2 && binary.BigEndian.Uint64(head[8:]) != 0 {
		return errors.New("is a qcow2 disk that consists of more than one file: " + diskformat.ConvertIt)
	}
	return diskformat.CheckWhole(d, d.size, format)
}

func (d *diskFile) image() string { return vmupload.Scheme + url.PathEscape(filepath.Base(d.Name())) }
