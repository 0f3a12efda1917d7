package diskformat

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
)

// Boot is what the boot sector and the partition table of a disk prove.
type Boot int

// The kinds of disks.
const (
	// BootUnknown may boot with any firmware.
	BootUnknown Boot = iota
	// BootBlank has no boot sector, so a BIOS tries the next device.
	BootBlank
	// BootNone has a boot sector that starts nothing. A BIOS runs it all the same, and hangs without a word.
	BootNone
	// BootOnlyUEFI is like [BootNone], but has an EFI system partition.
	BootOnlyUEFI
	// BootOnlyBIOS has a boot loader, and no partition that UEFI can read.
	BootOnlyBIOS
)

// startSize covers the partition tables, and the first descriptor of a CD image.
const startSize = 64 << 10

// BootOf reads a raw or a qcow2 disk.
func BootOf(file io.ReaderAt) Boot {
	start, err := readAt(contentOf(file), 0, startSize)
	if err != nil {
		return BootUnknown
	}
	return diskStart(start).boot()
}

// A diskStart has the first [startSize] bytes of a disk.
type diskStart []byte

const (
	protectiveMBR  = 0xee
	basicDataInGPT = "\xa2\xa0\xd0\xeb\xe5\xb9\x33\x44\x87\xc0\x68\xb6\xb7\x26\x99\xc7"
)

type mbrEntry struct {
	active bool
	kind   byte
	// end is in sectors.
	end uint64
}

// entries returns the used ones, or none if the sector has something else there, such as a file system's code.
func (s diskStart) entries() (used []mbrEntry) {
	for e := range slices.Chunk(s[446:510], 16) {
		if e[0]&0x7f != 0 || !s.hasSignature() {
			return nil
		} else if le := binary.LittleEndian; e[4] != 0 {
			used = append(used, mbrEntry{e[0] != 0, e[4], uint64(le.Uint32(e[8:])) + uint64(le.Uint32(e[12:]))})
		}
	}
	return used
}

func (s diskStart) hasSignature() bool { return s[510] == 0x55 && s[511] == 0xaa }
func (s diskStart) hasGPT() bool       { return bytes.HasPrefix(s[Sector:], []byte("EFI PART")) }

func (s diskStart) boot() Boot {
	_, esp := findESP(bytes.NewReader(s))
	switch loads := s.loadsSystem(); {
	case !s.hasSignature():
		return BootBlank
	case !loads && esp > 0:
		return BootOnlyUEFI
	case !loads:
		return BootNone
	case esp == 0 && len(s.entries()) > 0 && !s.mayHaveFAT():
		return BootOnlyBIOS
	}
	return BootUnknown
}

// loadsSystem reports whether the boot sector may start something. Windows and parted write their code also to disks
// for UEFI. It only runs the active partition.
func (s diskStart) loadsSystem() bool {
	code := s[:440]
	if bytes.Contains(code, []byte("Invalid partition table")) || bytes.HasPrefix(code, []byte("\xfa\xb8\x00\x10\x8e\xd0")) {
		return slices.ContainsFunc(s.entries(), func(e mbrEntry) bool { return e.active && e.kind != protectiveMBR })
	}
	return slices.Max(code) != 0
}

// mayHaveFAT reports whether UEFI may find a file system. It also boots from one that is no EFI system partition.
func (s diskStart) mayHaveFAT() bool {
	const cdDescriptor = 32<<10 + 1
	return bytes.HasPrefix(s[cdDescriptor:], []byte("CD001")) || bytes.Contains(s, []byte(basicDataInGPT)) ||
		slices.ContainsFunc(s.entries(), func(e mbrEntry) bool {
			return slices.Contains([]byte{0x01, 0x04, 0x06, 0x0b, 0x0c, 0x0e}, e.kind) || e.kind == protectiveMBR && !s.hasGPT()
		})
}

// leastSize returns the size that the partition table needs, or 0.
func (s diskStart) leastSize() (size uint64) {
	if s.hasGPT() {
		const backupField = Sector + 32
		return (min(binary.LittleEndian.Uint64(s[backupField:]), 1<<52) + 1) * Sector
	}
	for _, e := range s.entries() {
		if e.kind != protectiveMBR {
			size = max(size, e.end*Sector)
		}
	}
	return size
}
