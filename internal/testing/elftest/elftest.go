// Package elftest writes the headers of Linux programs, for tests of code that inspects programs without running them.
package elftest

import (
	"debug/elf"
	"encoding/binary"
	"os"
	"testing"
)

// Write writes a program for a processor, with empty segments of the given types.
func Write(t testing.TB, path string, machine elf.Machine, segments ...elf.ProgType) {
	t.Helper()
	header := elf.Header64{
		Type: uint16(elf.ET_EXEC), Machine: uint16(machine), Version: uint32(elf.EV_CURRENT),
		Phoff: uint64(binary.Size(elf.Header64{})), Phentsize: uint16(binary.Size(elf.Prog64{})),
		Phnum: uint16(len(segments)),
	}
	copy(header.Ident[:], append([]byte(elf.ELFMAG), byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)))
	data, _ := binary.Append(nil, binary.LittleEndian, header) // it has a fixed size
	for _, kind := range segments {
		data, _ = binary.Append(data, binary.LittleEndian, elf.Prog64{Type: uint32(kind)}) // so has this
	}
	if err := os.WriteFile(path, data, 0o755); err != nil {
		t.Fatal(err)
	}
}
