package shipped

import (
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// FindGuest returns the path of [Guest] in a directory, or the reason why VMs cannot use it. The program runs inside
// VMs. So it is for x86-64 on every client, and cannot rely on any library.
func FindGuest(dir string) (string, error) {
	path := filepath.Join(dir, Guest)
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s is missing", path)
	}
	if err != nil {
		return "", err
	}
	defer file.Close()
	program, err := elf.NewFile(file)
	if err != nil || program.Machine != elf.EM_X86_64 {
		return "", fmt.Errorf("%s is not a program for Linux on x86-64", path)
	}
	if slices.ContainsFunc(program.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return "", fmt.Errorf("%s is dynamically linked: build it with CGO_ENABLED=0", path)
	}
	return path, nil
}
