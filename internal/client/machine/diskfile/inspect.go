package diskfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
)

// Inspect returns an image's format and its size in bytes. It rejects images that refer to other files: qemu runs as
// root on the client and would open them.
func Inspect(path string) (format string, size uint64, err error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if errors.Is(err, fs.ErrNotExist) {
		name, _ := os.Hostname() // by default, it is also the name in Nomad
		return "", 0, fmt.Errorf("does not exist on client %s: copy it there, or correct the path", name)
	} else if err != nil {
		return "", 0, errors.New("cannot be read")
	}
	defer f.Close()
	return InspectFile(f)
}

// InspectFile is [Inspect] for a file that is open at its beginning.
func InspectFile(f *os.File) (format string, size uint64, err error) {
	return inspect(f, volumesize.Largest)
}

func inspect(f *os.File, largest uint64) (format string, size uint64, err error) {
	info, err := f.Stat()
	switch {
	case err != nil:
		return "", 0, err
	case info.Mode()&fs.ModeDevice == 0 && !info.Mode().IsRegular():
		return "", 0, errors.New("is not a file")
	}
	var head [qcowHeaderSize]byte
	n, err := io.ReadFull(f, head[:])
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return "", 0, err
	}
	if n < len(head) || binary.BigEndian.Uint32(head[:]) != qcowMagic || binary.BigEndian.Uint32(head[4:]) == 1 {
		return inspectRaw(f) // it also names the first version of qcow
	}
	var h qcowHeader
	_ = binary.Read(bytes.NewReader(head[:]), binary.BigEndian, &h) // cannot fail: the sizes are equal
	switch {
	case h.Version < 2 || h.Version > maxVersion:
		return "", 0, fmt.Errorf("has the unsupported qcow2 version %d", h.Version)
	case h.BackingOffset != 0, h.Version > 2 && h.Incompatible&qcowDataFile != 0:
		return "", 0, errors.New("is a qcow2 disk that consists of more than one file: " + diskformat.ConvertIt)
	case h.CryptMethod != 0:
		return "", 0, errors.New("is encrypted: decrypt the qcow2 disk with qemu-img convert")
	case h.Size == 0:
		return "", 0, errors.New("is empty")
	case h.Size > largest:
		return "", 0, fmt.Errorf("exceeds the limit of %d TiB", largest>>40)
	}
	return "qcow2", h.Size, nil
}

// inspectRaw accepts a file as a raw image if it has no other known format, and consists of whole sectors.
func inspectRaw(f *os.File) (string, uint64, error) {
	format, size, err := formatOf(f)
	switch {
	case err != nil:
		return "", 0, err
	case !format.Native():
		return "", 0, format.Refusal()
	case size == 0 || size%diskformat.Sector != 0:
		return "", 0, fmt.Errorf("is not a disk image in a known format: its size is %d bytes, not a multiple of %d",
			size, diskformat.Sector)
	}
	return "raw", uint64(size), nil
}

// formatOf returns the format and the size of a file or a block device.
func formatOf(f *os.File) (format diskformat.Format, size int64, err error) {
	if size, err = f.Seek(0, io.SeekEnd); err == nil {
		format, err = diskformat.Of(f, size)
	}
	return format, size, err
}

// CheckQcow2 is [safefile.Check] for a qcow2 file, which must not refer to other files.
func CheckQcow2(path string) error {
	_, err := Qcow2Size(path)
	return err
}

// Qcow2Size returns the capacity of a disk that passes [CheckQcow2].
func Qcow2Size(path string) (size uint64, err error) {
	err = safefile.With(path, os.O_RDONLY, func(f *os.File) (err error) {
		var format string
		if format, size, err = inspect(f, maxSize); err == nil && format != "qcow2" {
			err = errors.New("is not in qcow2 format: convert it with qemu-img convert")
		}
		if err != nil {
			return fmt.Errorf("%s %w", filepath.Base(path), err)
		}
		return nil
	})
	return size, err
}
