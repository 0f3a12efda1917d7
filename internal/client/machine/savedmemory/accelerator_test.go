package savedmemory

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func TestMemoryWaitsForKVM(t *testing.T) {
	qemu := func(accelerator, rest string) *qemuproc.Process {
		return qemuproc.Parse(strings.Fields("qemu -machine type=pc,accel=" + accelerator + " -m 64 " + rest))
	}
	kvm, tcg := qemu("kvm", "-enable-kvm -cpu host"), qemu("tcg", "")
	for name, c := range map[string]struct {
		saved, now *qemuproc.Process
		want       error
	}{
		"KVM is lost": {kvm, tcg, errNeedsKVM}, "KVM": {kvm, kvm, nil}, "emulation": {tcg, tcg, nil},
		"another VM anyway": {kvm, qemu("tcg", "-smp 2"), nil},
	} {
		dir := diskfile.Dir(t.TempDir())
		saved, err := describe(dir, c.saved, &vmspec.Suspend{})
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(dir.Path(diskfile.SavedFile)), 0o755),
			safefile.WriteJSON(dir.Path(diskfile.SavedFile), saved)); err != nil {
			t.Fatal(err)
		}
		if err := CheckAccelerator(dir, c.now); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
