package diskformat

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
)

// loaders has the default boot programs of UEFI (specification, section 3.5.1.1), as a FAT directory writes their
// names. Those for x86 have no value.
var loaders = map[string]string{
	"BOOTX64 EFI": "", "BOOTIA32EFI": "",
	"BOOTAA64EFI": "arm64", "BOOTARM EFI": "arm", "BOOTRI~1EFI": "riscv64", "BOOTLO~1EFI": "loong64",
}

// The types of the EFI system partition.
const (
	espInMBR = 0xef
	espInGPT = "\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b"
)

// OtherArch returns the architecture of a raw or qcow2 disk whose EFI system partition has a default boot program,
// but none for x86. It returns "" for all other disks, and for those that it cannot read.
func OtherArch(file io.ReaderAt) (arch string) {
	// The file system is not trusted. So look for directory entries near its start, and follow none of its chains.
	const searched, step, entry = 32 << 20, 2 << 20, 32
	disk := contentOf(file)
	first, sectors := findESP(disk)
	if sectors == 0 || first >= 1<<50 {
		return ""
	}
	esp := io.NewSectionReader(disk, int64(first)*Sector, int64(min(sectors, searched/Sector))*Sector)
	for buf := make([]byte, step); ; {
		n, err := io.ReadFull(esp, buf)
		for at := 0; at+entry <= n; at += entry {
			if other, found := loaders[string(buf[at:at+11])]; found && other == "" {
				return ""
			} else if found {
				arch = cmp.Or(arch, other)
			}
		}
		if err != nil {
			return arch
		}
	}
}

// findESP returns the place of the EFI system partition, or zeros.
func findESP(disk io.ReaderAt) (first, sectors uint64) {
	le, head := binary.LittleEndian, make([]byte, 2*Sector)
	if _, err := disk.ReadAt(head, 0); err != nil || le.Uint16(head[510:]) != 0xaa55 {
		return 0, 0
	}
	for at := 446; at < 510; at += 16 {
		if head[at+4] == espInMBR {
			return uint64(le.Uint32(head[at+8:])), uint64(le.Uint32(head[at+12:]))
		}
	}
	const entries, entry = 128, 128
	gpt, table := head[Sector:], make([]byte, entries*entry)
	if !bytes.HasPrefix(gpt, []byte("EFI PART")) {
		return 0, 0
	}
	n, _ := disk.ReadAt(table, int64(le.Uint32(gpt[72:]))*Sector) // a part of the table will do
	for table = table[:n]; len(table) >= entry; table = table[entry:] {
		if first := le.Uint64(table[32:]); string(table[:16]) == espInGPT {
			return first, le.Uint64(table[40:]) + 1 - first
		}
	}
	return 0, 0
}
