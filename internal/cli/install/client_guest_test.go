//go:build linux

package install

import (
	"debug/elf"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/elftest"
)

// client-setup installs and removes the guest program. Without it, the setup works, and a client with qemu is warned.
func TestClientGuestProgram(t *testing.T) {
	c, path := testClient(t), t.TempDir()
	t.Setenv("PATH", path)
	expect := func(step string, installed, warned bool) {
		t.Helper()
		var out strings.Builder
		if err := c.WriteWarnings(&out); err != nil || strings.Contains(out.String(), shipped.Guest) != warned {
			t.Errorf("%s: got error %v and the warnings\n%s", step, err, &out)
		}
		if _, err := shipped.FindGuest(c.ProgramDir); (err == nil) != installed {
			t.Errorf("%s: the search for the installed program gives the error %v", step, err)
		}
	}
	source := filepath.Join(c.Source, shipped.Guest)
	if err := os.Remove(source); err != nil {
		t.Fatal(err)
	}
	applied(t, c.Setup)
	expect("without qemu", false, false)
	elftest.Write(t, filepath.Join(path, "qemu-system-x86_64"), elf.EM_X86_64)
	expect("with qemu", false, true)
	elftest.Write(t, source, elf.EM_X86_64)
	applied(t, c.Setup)
	expect("complete release", true, false)
	applied(t, c.Remove)
	expect("removal", false, false)
}
