// Package diskformat recognizes disk images, and the files in which they are published, by their content.
package diskformat

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// A Format is the name of a format in a message, as in "the file is ...".
type Format string

// The formats that qemu gets. Raw is also any file that this package does not know.
const (
	Raw   Format = "a raw disk"
	Qcow2 Format = "a qcow2 disk"
)

// The formats that have a disk inside.
const (
	Gzip  Format = "a gzip file"
	Bzip2 Format = "a bzip2 file"
	XZ    Format = "an xz file"
	Zstd  Format = "a zstd file"
	Tar   Format = "an OVA or a tar archive"
)

// The disks of other hypervisors. FixedVHD is a raw disk, followed by one [Sector].
const (
	VMDK     Format = "a VMDK disk"
	VHD      Format = "a VHD disk"
	FixedVHD Format = "a fixed VHD disk"
	VHDX     Format = "a VHDX disk"
	VDI      Format = "a VDI disk"
)

// Some of the formats that cannot be used.
const (
	VMDKDescriptor Format = "a VMDK descriptor, which names other files"
	Text           Format = "a text file, such as a web page"
	Program        Format = "a program"
)

const (
	// Sector is the unit of a disk's size.
	Sector = 512
	// HeadSize is the number of bytes that [OfHead] looks at.
	HeadSize = 1024
)

// ConvertIt is the fix for a disk that cannot be used.
const ConvertIt = "convert it to one qcow2 file with qemu-img convert"

const (
	unpackIt  = "unpack it, and use its disk as it is, or with gzip, bzip2, xz or zstd"
	vhdCookie = "conectix"
)

// signatures has the bytes by which a format is known. The first match counts. A fix means that it cannot be used.
var signatures = []struct {
	offset int
	magic  string
	format Format
	fix    string
}{
	{0, "QFI\xfb\x00\x00\x00\x01", "a disk in qcow version 1", ConvertIt},
	{0, "QFI\xfb", Qcow2, ""},
	{0, "\x1f\x8b", Gzip, ""},
	{0, "BZh", Bzip2, ""},
	{0, "\xfd7zXZ\x00", XZ, ""},
	{0, "\x28\xb5\x2f\xfd", Zstd, ""},
	{0, "KDMV", VMDK, ""},
	{0, vhdCookie, VHD, ""},
	{0, "vhdxfile", VHDX, ""},
	{64, "\x7f\x10\xda\xbe", VDI, ""},
	{0, "# Disk DescriptorFile", VMDKDescriptor, ConvertIt},
	{0, "COWD", "a VMDK snapshot of ESXi (vmfsSparse)", ConvertIt},
	{0, "\xbe\xba\xfe\xca\x00\x00\x00\x00", "a VMDK snapshot of ESXi (seSparse)", ConvertIt},
	{0, "QED\x00", "a QED disk", ConvertIt},
	{0, "WithoutFreeSpace", "a Parallels disk", ConvertIt},
	{0, "WithouFreSpacExt", "a Parallels disk", ConvertIt},
	{0, "Bochs Virtual HD Image", "a Bochs disk", ConvertIt},
	{0, "LUKS\xba\xbe", "an encrypted LUKS disk", "decrypt it"},
	{0, "VMA\x00", "a VMA backup of Proxmox", unpackIt},
	{0, "MSWIM\x00", "a WIM archive of Windows", "install it on a disk"},
	{0, "\x3a\xff\x26\xed", "a sparse image of Android", "convert it with simg2img"},
	{0, "PK\x03\x04", "a zip archive", unpackIt},
	{0, "PK\x05\x06", "a zip archive", unpackIt},
	{0, "PK\x07\x08", "a zip archive", unpackIt},
	{0, "7z\xbc\xaf\x27\x1c", "a 7z archive", unpackIt},
	{0, "Rar!\x1a\x07", "a rar archive", unpackIt},
	{0, "MSCF\x00", "a cab archive", unpackIt},
	{0, "\x04\x22\x4d\x18", "an lz4 file", unpackIt},
	{0, "\x02\x21\x4c\x18", "an lz4 file", unpackIt},
	{0, "LZIP", "an lzip file", unpackIt},
	{0, "\x89LZO\x00", "an lzop file", unpackIt},
	{0, "\x5d\x00\x00", "an lzma file", unpackIt},
	{0, "\x1f\x9d", "a file of compress (.Z)", unpackIt},
	{0, "\x7fELF", Program, ""},
	{0, "<", Text, ""},
}

// dmg is known only by its last sector.
const dmg Format = "a DMG image of macOS"

// OfHead returns the format of a stream, from its first [HeadSize] bytes. It takes a [FixedVHD] for [Raw].
func OfHead(head []byte) Format {
	if isTar(head) { // it begins with the name of a file, which can look like a signature
		return Tar
	}
	for _, s := range signatures {
		if len(head) > s.offset && bytes.HasPrefix(head[s.offset:], []byte(s.magic)) {
			return s.format
		}
	}
	if len(head) > 0 && head[0]>>4 == 5 && bytes.HasPrefix(head[1:], []byte("\x2a\x4d\x18")) {
		return Zstd // one of the 16 skippable frames, as from pzstd
	}
	if text, _, _ := bytes.Cut(head, []byte{0}); bytes.Contains(text, []byte("\ncreateType")) {
		return VMDKDescriptor // its first line is only a comment
	}
	return Raw
}

// isTar tests the checksum of the first header, because the oldest kind of tar has no signature.
func isTar(head []byte) bool {
	const from, to = 148, 156
	if len(head) < Sector {
		return false
	}
	sum := uint64(to-from) * ' '
	for i, b := range head[:Sector] {
		if i < from || i >= to {
			sum += uint64(b)
		}
	}
	stated, err := strconv.ParseUint(string(bytes.Trim(head[from:to], " \x00")), 8, 64)
	return err == nil && stated == sum
}

// Of returns the format of a file of the given size.
func Of(f io.ReaderAt, size int64) (Format, error) {
	head, err := readAt(f, 0, HeadSize)
	if format := OfHead(head); err != nil || format != Raw || size < Sector {
		return format, err
	}
	switch tail, err := readAt(f, size-Sector, Sector); {
	case bytes.HasPrefix(tail, []byte(vhdCookie)):
		return FixedVHD, err
	case bytes.HasPrefix(tail, []byte("koly\x00\x00\x00\x04")):
		return dmg, err
	default:
		return Raw, err
	}
}

// readAt returns n bytes. Those after the end of the file are zero.
func readAt(f io.ReaderAt, offset int64, n int) ([]byte, error) {
	data := make([]byte, n)
	if _, err := f.ReadAt(data, offset); err != nil && !errors.Is(err, io.EOF) {
		return data, err
	}
	return data, nil
}

// Native reports whether qemu gets a file of this format as it is.
func (f Format) Native() bool { return f == Raw || f == Qcow2 }

// Packed reports whether the format is a compression or an archive that can be unpacked.
func (f Format) Packed() bool { return f == Gzip || f == Bzip2 || f == XZ || f == Zstd || f == Tar }

// Foreign reports whether the format is a disk that can be converted.
func (f Format) Foreign() bool {
	return f == VMDK || f == VHD || f == FixedVHD || f == VHDX || f == VDI
}

// Refusal returns the error for a file of this format in a place that needs a native disk. Its text lacks the subject.
func (f Format) Refusal() error {
	if f == Text || f == Program {
		return fmt.Errorf("is not a disk image, but %s", f)
	}
	fix := ConvertIt
	if f.Packed() {
		fix = "unpack it"
	}
	for _, s := range signatures {
		if s.format == f && s.fix != "" {
			fix = s.fix
		}
	}
	return fmt.Errorf("is %s: %s", f, fix)
}
