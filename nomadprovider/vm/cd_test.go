package vm

import (
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
)

// qemu would show a compressed file of the client to the guest as it is.
func TestCDMustBeRaw(t *testing.T) {
	v := &VM{dir: t.TempDir()}
	qemu := qemuproc.Parse([]string{"qemu", "-drive", "file=" + v.path("a.iso") + ",if=none,id=cd0,format=raw"})
	succeed(t, os.WriteFile(v.path("a.iso"), make([]byte, 2048), 0o600), v.files().CheckDrives(qemu))
	succeed(t, os.WriteFile(v.path("a.iso"), []byte("\xfd7zXZ\x00"), 0o600))
	if err := v.files().CheckDrives(qemu); err == nil || !strings.Contains(err.Error(), "vm-cds is an xz file") {
		t.Errorf("got %v", err)
	}
}
