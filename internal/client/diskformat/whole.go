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

// vhdx follows the region table and the metadata table to the file's parameters (qemu, block/vhdx.h).
func (h *header) vhdx() Format {
	const (
		regionTable, tableSize, entrySize = 192 << 10, 64 << 10, 32
		metadataGUID                      = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
		parametersGUID                    = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
		hasParent                         = 2
	)
	// An entry of either table has a GUID, and then an offset.
	find := func(table int64, guid string) []byte {
		_, rest, _ := bytes.Cut(h.read(table, tableSize), []byte(guid))
		return append(rest, make([]byte, entrySize)...)
	}
	metadata := int64(binary.LittleEndian.Uint64(find(regionTable, metadataGUID)) % (1 << 62))
	item := int64(binary.LittleEndian.Uint32(find(metadata, parametersGUID)))
	if item > 0 && h.read(metadata+item+4, 1)[0]&hasParent != 0 {
		return vhdxDelta
	}
	return ""
}
