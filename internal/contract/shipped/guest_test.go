package shipped

import (
	"debug/elf"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/elftest"
)

func TestFindGuest(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, Guest)
	refused := func(want string) {
		t.Helper()
		if got, err := FindGuest(dir); got != "" || err == nil || !strings.Contains(err.Error(), path+" "+want) {
			t.Errorf("got %q and error %v, want an error with %q", got, err, want)
		}
	}
	refused("is missing")
	if err := os.WriteFile(path, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	refused("is not a program for Linux on x86-64")
	elftest.Write(t, path, elf.EM_AARCH64, elf.PT_LOAD)
	refused("is not a program for Linux on x86-64")
	elftest.Write(t, path, elf.EM_X86_64, elf.PT_INTERP, elf.PT_LOAD)
	refused("is dynamically linked")
	elftest.Write(t, path, elf.EM_X86_64, elf.PT_LOAD)
	if got, err := FindGuest(dir); got != path || err != nil {
		t.Errorf("got %q and error %v, want %s", got, err, path)
	}
}
