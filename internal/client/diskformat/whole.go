package diskformat

import (
	"bytes"
	"encoding/binary"
	"io"
)

// The kinds of foreign disks that lack a part of their data.
const (
	VMDKDelta  Format = "a differencing VMDK disk, which needs its parent"
	vmdkExtent Format = "one part of a VMDK disk in several files"
	vhdDelta   Format = "a differencing VHD disk, which needs its parent"
	vhdDamaged Format = "a VHD disk with a damaged header"
	vhdxDelta  Format = "a differencing VHDX disk, which needs its parent"
	vdiDelta   Format = "a differencing VDI disk, which needs its parent"
)

// CheckWhole returns an error if the header of a foreign disk says that it needs other files. qemu-img does not name
// these cases, and converts a differencing VHD as if its parent were empty.
func CheckWhole(f io.ReaderAt, size int64, format Format) error {
	h := &header{f: f}
	var part Format
	switch format {
	case VMDK:
		part = h.vmdk()
	case VHD:
		part = h.vhd(0)
	case FixedVHD:
		part = h.vhd(size - Sector)
	case VHDX:
		part = h.vhdx()
	case VDI:
		const typeField, static = 76, 2
		if binary.LittleEndian.Uint32(h.read(typeField, 4)) > static {
			part = vdiDelta
		}
	}
	if h.err != nil || part == "" {
		return h.err
	}
	return part.Refusal()
}

// header reads the fields of a file, and keeps the first error.
type header struct {
	f   io.ReaderAt
	err error
}

func (h *header) read(offset int64, n int) []byte {
	data, err := readAt(h.f, offset, n)
	if h.err == nil {
		h.err = err
	}
	return data
}

// vmdk reads the header of a sparse extent (qemu, block/vmdk.c).
func (h *header) vmdk() Format {
	const capacityField, descriptorField = 12, 28
	switch none := make([]byte, 8); {
	case bytes.Equal(h.read(capacityField, 8), none): // qemu then opens the files that the descriptor names
		return VMDKDescriptor
	case bytes.Equal(h.read(descriptorField, 8), none), h.read(Sector, 1)[0] == 0:
		return vmdkExtent
	}
	return ""
}

// vhd reads the footer, or its copy at the start of a dynamic disk (qemu, block/vpc.c).
func (h *header) vhd(offset int64) Format {
	const typeField, fixed, dynamic, differencing = 60, 2, 3, 4
	switch kind := binary.BigEndian.Uint32(h.read(offset+typeField, 4)); {
	case kind == differencing:
		return vhdDelta
	case kind == dynamic && offset == 0, kind == fixed && offset > 0:
		return ""
	}
	return vhdDamaged
}

// The GUIDs of two regions of a VHDX file, and of two items of its metadata (qemu, block/vhdx.h).
const (
	vhdxBlocks     = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata   = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxParameters = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxSize       = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
)

func (h *header) vhdx() Format {
	const hasParent = 2
	if item := h.vhdxItem(vhdxParameters); item > 0 && h.read(item+4, 1)[0]&hasParent != 0 {
		return vhdxDelta
	}
	return ""
}

// vhdxEntry returns what follows a GUID in a table: an offset.
func (h *header) vhdxEntry(table int64, guid string) []byte {
	const tableSize, entrySize = 64 << 10, 32
	_, rest, _ := bytes.Cut(h.read(table, tableSize), []byte(guid))
	return append(rest, make([]byte, entrySize)...)
}

func (h *header) vhdxRegion(guid string) int64 {
	const regionTable = 192 << 10
	return h.offset(binary.LittleEndian.Uint64(h.vhdxEntry(regionTable, guid)))
}

// vhdxItem returns the offset of an item of the metadata, or 0.
func (h *header) vhdxItem(guid string) int64 {
	metadata := h.vhdxRegion(vhdxMetadata)
	if item := int64(binary.LittleEndian.Uint32(h.vhdxEntry(metadata, guid))); item > 0 {
		return metadata + item
	}
	return 0
}
