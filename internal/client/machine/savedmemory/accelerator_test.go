package savedmemory

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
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

// Each of these memories resumes with KVM. So it must be kept while the client lacks KVM.
func TestMemoryWaitsForKVMAfterUpgrade(t *testing.T) {
	const (
		oldQemu, newQemu = " -chroot local/.k8s/jail -runas 7:7", " -run-with chroot=local/.k8s/jail -run-with user=7:7"
		user             = " -netdev user,id=net0 -device virtio-net-pci,netdev=net0,mac=52:54:00:02:30:9f"
		tap              = " -netdev tap,id=net0 -device virtio-net-pci,netdev=net0,mac=02:02:30:9f:4c:8f"
	)
	qemu := func(accelerator, rest string) *qemuproc.Process {
		return qemuproc.Parse(strings.Fields("qemu -machine type=pc,accel=" + accelerator + " -m 64" + rest))
	}
	for name, now := range map[string]string{
		"no change": user + oldQemu, "qemu 7.2 to 10.0": user + newQemu, "default network user to tap": tap + oldQemu,
	} {
		dir := diskfile.Dir(t.TempDir())
		saved, err := describe(dir, qemu("kvm", user+oldQemu+" -enable-kvm -cpu host"), &vmspec.Suspend{})
		saved.Qemu, saved.CPU = "7.2.22", &monitor.CPU{Features: map[string]uint64{kvmFeatures: 0x1007efb}}
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(dir.Path(diskfile.SavedFile)), 0o755),
			safefile.WriteJSON(dir.Path(diskfile.SavedFile), saved)); err != nil {
			t.Fatal(err)
		}
		if err := CheckAccelerator(dir, qemu("tcg", now)); !errors.Is(err, errNeedsKVM) {
			t.Errorf("%s: got %v, so the VM boots with emulation and loses its memory", name, err)
		}
	}
}
