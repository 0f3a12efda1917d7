package diskfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The qcow2 format, version 3 (qemu, docs/interop/qcow2.txt). All numbers are big-endian.
const (
	qcowMagic      = 0x514649fb
	qcowVersion    = 3
	qcowHeaderSize = 104
	clusterBits    = 16
	ClusterSize    = 1 << clusterBits
	refcountOrder  = 4 // 16 bits per cluster
	// qcowBackingFormat is the header extension with the format of the backing image. Without it, qemu would guess the
	// format from the image's content.
	qcowBackingFormat = 0xe2792aca
	// qcowDataFile is the feature bit for images with an external data file.
	qcowDataFile = 1 << 2
	// maxVersion is the highest qcow2 version that an image may have.
	maxVersion = 3
	// maxSize is the largest disk with such clusters that qemu opens (QCOW_MAX_L1_SIZE). No disk is made or grown beyond
	// volumesize.Largest, but earlier releases let qemu grow one up to here.
	maxSize = 1 << 51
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

// MakeOverlay creates a qcow2 disk, unless it exists. The disk stores only the differences to its image. Without an
// image, the disk is empty.
func MakeOverlay(e agentapi.Entry) error {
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
		if format, imageSize, err = Inspect(base); err != nil {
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
	data, err := Overlay(size, e.Base, format)
	if err != nil {
		return err
	}
	return safefile.Write(e.Disk, data)
}

// Overlay returns the content of a new qcow2 disk file. `size` is the disk's capacity in bytes. `backing` is the path
// of the base image, or "" for an empty disk.
func Overlay(size uint64, backing, format string) ([]byte, error) {
	const perL2 = ClusterSize / 8 // the number of clusters in an L2 table
	clusters := func(n, by uint64) uint64 { return (n + by - 1) / by }
	l1 := clusters(clusters(size, ClusterSize), perL2)
	// A qcow2 file consists of 64 KiB "clusters". The new file has these clusters (see qemu's docs/interop/qcow2.txt):
	//   - 0: the header
	//   - 1: the refcount table, which points to cluster 2
	//   - 2: the refcount block, which marks the clusters that are in use
	//   - from 3: the empty L1 table, an index of the disk's data with 8 bytes per entry
	used := 3 + clusters(l1*8, ClusterSize)
	// We write only one qcow2 refcount block. One block is enough for a disk of maxSize bytes (2 PiB).
	if size == 0 || size > maxSize {
		return nil, fmt.Errorf("invalid disk size of %d bytes: it must be between 1 byte and %d TiB",
			size, uint64(maxSize)>>40)
	}
	h := qcowHeader{
		Magic: qcowMagic, Version: qcowVersion, ClusterBits: clusterBits, Size: size,
		L1Size: uint32(l1), L1Offset: 3 * ClusterSize, RefcountOffset: ClusterSize, RefcountClusters: 1,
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
	out := make([]byte, used*ClusterSize)
	var head bytes.Buffer
	_ = binary.Write(&head, binary.BigEndian, h)
	head.Write(extensions.Bytes())
	head.WriteString(backing)
	copy(out, head.Bytes())
	binary.BigEndian.PutUint64(out[ClusterSize:], 2*ClusterSize)
	for i := range used {
		binary.BigEndian.PutUint16(out[2*ClusterSize+2*i:], 1)
	}
	return out, nil
}
