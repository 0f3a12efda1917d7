package vm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The qcow2 format, version 3 (qemu, docs/interop/qcow2.txt). All numbers are big-endian.
const (
	qcowMagic      = 0x514649fb
	qcowVersion    = 3
	qcowHeaderSize = 104
	clusterBits    = 16
	clusterSize    = 1 << clusterBits
	refcountOrder  = 4 // 16 bits per cluster
	// qcowBackingFormat is the header extension with the format of the backing image. Without it, qemu would guess the
	// format from the image's content.
	qcowBackingFormat = 0xe2792aca
	// qcowDataFile is the feature bit for images with an external data file.
	qcowDataFile = 1 << 2
	// maxVersion is the highest qcow2 version that an image may have.
	maxVersion = 3
	// maxSize is the size of the largest disk.
	maxSize = 1 << 50
)

type qcowHeader struct {
	Magic, Version                      uint32
	BackingOffset                       uint64
	BackingSize, ClusterBits            uint32
	Size                                uint64
	CryptMethod, L1Size                 uint32
	L1Offset, RefcountOffset            uint64
	RefcountClusters, Snapshots         uint32
	SnapshotsOffset                     uint64
	Incompatible, Compatible, Autoclear uint64
	RefcountOrder, HeaderLength         uint32
}

const mebibyte = 1 << 20

// Files is an atomic update of the content of a disk or a volume. Added files take effect with Commit.
type Files interface {
	Add(agentapi.Entry) error
	Commit() error
	// Abandon discards the added files.
	Abandon() error
}

// MakeDisk is [VM.MakeDisk] for a guest that is reached only through the socket of its qemu-guest-agent.
func MakeDisk(e agentapi.Entry, agentSocket string) (Files, error) {
	return beginDisk(e, agent{socket: agentSocket}.find)
}

// MakeDisk creates or updates a disk of the VM.
//
// Two kinds of disks need files from the caller: the disk with the pod's files, and the cloud-init disk. For these
// disks, the caller must call Add and then Commit on the returned [Files]. For other disks, MakeDisk returns nil.
func (v *VM) MakeDisk(e agentapi.Entry) (Files, error) { return beginDisk(e, v.way) }

func beginDisk(e agentapi.Entry, find wayFinder) (Files, error) {
	switch {
	case e.Archive:
		return newArchive(e, find), nil
	case e.Label != "":
		return newSeed(e)
	case e.Raw:
		return nil, makeRawDisk(e)
	}
	return nil, makeDisk(e)
}

// makeDisk creates a qcow2 disk, unless it exists. The disk stores only the differences to its image. Without an image,
// the disk is empty.
func makeDisk(e agentapi.Entry) error {
	if _, err := os.Lstat(e.Disk); err == nil {
		return nil
	}
	size := uint64(e.SizeMB) * mebibyte
	format := ""
	if e.Base != "" {
		var imageSize uint64
		var err error
		base := e.Base
		if !filepath.IsAbs(base) {
			base = filepath.Join(filepath.Dir(e.Disk), base)
		}
		if format, imageSize, err = inspect(base); err != nil {
			return fmt.Errorf("image %s: %w", e.Image, err)
		}
		switch {
		case size == 0:
			size = imageSize
		case size < imageSize:
			return fmt.Errorf("image %s has %d MiB, which is more than the disk's %d MiB: increase ephemeral-storage",
				e.Image, (imageSize+mebibyte-1)/mebibyte, e.SizeMB)
		}
	}
	data, err := overlay(size, e.Base, format)
	if err != nil {
		return err
	}
	return writeDurable(e.Disk, data)
}

// tempPattern is the name pattern of temporary files; see [os.CreateTemp].
const tempPattern = "..*"

// atomicFile writes a file in memory atomically. It pads the file with zeroes to the given size.
func atomicFile(path string, data []byte, size int64) error {
	f, err := os.CreateTemp(filepath.Dir(path), tempPattern)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // has no effect after the rename
	_, err = f.Write(data)
	if err := errors.Join(err, f.Truncate(size), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// CheckDisk returns an error if a file cannot be used as the disk image of a VM.
func CheckDisk(path string) error {
	_, _, err := inspect(path)
	return err
}

// inspect returns an image's format and its size in bytes. It rejects images that refer to other files: qemu runs as
// root on the client and would open them.
func inspect(path string) (format string, size uint64, err error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return "", 0, errors.New("cannot be read")
	}
	defer f.Close()
	return inspectFile(f)
}

func inspectFile(f *os.File) (format string, size uint64, err error) {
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
	case h.Size > maxSize:
		return "", 0, fmt.Errorf("exceeds the limit of %d TiB", maxSize>>40)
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

// checkCDs returns an error if a CD is not raw. The cache unpacks only a download, because qemu's arguments have the
// path of a file of the client.
func (v *VM) checkCDs(qemu *qemuproc.Process) error {
	for _, d := range qemu.Drives {
		if !strings.HasPrefix(d.ID, "cd") {
			continue
		}
		f, err := os.OpenFile(v.absolute(d.File), os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			continue // qemu reports it
		}
		format, _, err := formatOf(f)
		f.Close()
		if err == nil && format != diskformat.Raw {
			return fmt.Errorf("%s in annotation nomad-kubelet.io/vm-cds is %s: use an ISO file, "+
				"which may be compressed only at a URL", filepath.Base(d.File), format)
		}
	}
	return nil
}

// overlay returns the content of a new qcow2 disk file. `size` is the disk's capacity in bytes. `backing` is the path
// of the base image, or "" for an empty disk.
func overlay(size uint64, backing, format string) ([]byte, error) {
	const perL2 = clusterSize / 8 // the number of clusters in an L2 table
	clusters := func(n, by uint64) uint64 { return (n + by - 1) / by }
	l1 := clusters(clusters(size, clusterSize), perL2)
	// A qcow2 file consists of 64 KiB "clusters". The new file has these clusters (see qemu's docs/interop/qcow2.txt):
	//   - 0: the header
	//   - 1: the refcount table, which points to cluster 2
	//   - 2: the refcount block, which marks the clusters that are in use
	//   - from 3: the empty L1 table, an index of the disk's data with 8 bytes per entry
	used := 3 + clusters(l1*8, clusterSize)
	// We write only one qcow2 refcount block. One block is enough for a disk of maxSize bytes (1 PiB).
	if size == 0 || size > maxSize {
		return nil, fmt.Errorf("invalid disk size of %d bytes: it must be between 1 byte and %d TiB",
			size, uint64(maxSize)>>40)
	}
	h := qcowHeader{
		Magic: qcowMagic, Version: qcowVersion, ClusterBits: clusterBits, Size: size,
		L1Size: uint32(l1), L1Offset: 3 * clusterSize, RefcountOffset: clusterSize, RefcountClusters: 1,
		RefcountOrder: refcountOrder, HeaderLength: qcowHeaderSize,
	}
	var extensions bytes.Buffer
	if backing != "" {
		padding := make([]byte, (8-len(format)%8)%8)
		for _, word := range []any{uint32(qcowBackingFormat), uint32(len(format)), []byte(format), padding, uint64(0)} {
			_ = binary.Write(&extensions, binary.BigEndian, word) // cannot fail
		}
		h.BackingOffset, h.BackingSize = uint64(qcowHeaderSize+extensions.Len()), uint32(len(backing))
	}
	const maxBacking = 1023
	if len(backing) > maxBacking {
		return nil, fmt.Errorf("the path of the image is longer than %d bytes", maxBacking)
	}
	out := make([]byte, used*clusterSize)
	var head bytes.Buffer
	_ = binary.Write(&head, binary.BigEndian, h)
	head.Write(extensions.Bytes())
	head.WriteString(backing)
	copy(out, head.Bytes())
	binary.BigEndian.PutUint64(out[clusterSize:], 2*clusterSize)
	for i := range used {
		binary.BigEndian.PutUint16(out[2*clusterSize+2*i:], 1)
	}
	return out, nil
}
