package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/wayout"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// swtpm works in its own namespaces, without privileges and with limits.
func TestTPMIsConfined(t *testing.T) {
	need.Root(t)
	needProgram(t, "swtpm", "swtpm")
	v := newTestVM(t, t.TempDir())
	m := suspendsIn(v.claim)
	m.TPMUser = 1879048193
	qemu := launch(t, v.dir, rootArgs+" -chardev socket,id=a,path="+vmspec.TPM+
		" -tpmdev emulator,id=b,chardev=a -device tpm-crb,tpmdev=b")
	succeed(t, v.Prepare(t.Context(), m))
	v.manage()
	v.awaitGuest()
	state, err := os.Stat(v.path(vmspec.TPMState))
	succeed(t, err, safefile.Check(v.path(vmspec.TPMState+"/tpm2-00.permall")))
	proc := ""
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range all {
		if info, err := os.Stat(p + "/root/state"); err == nil && os.SameFile(info, state) {
			proc = p
		}
	}
	for _, kind := range []string{"mnt", "net", "pid", "ipc", "uts"} {
		own, _ := os.Readlink("/proc/self/ns/" + kind)
		if its, err := os.Readlink(proc + "/ns/" + kind); err != nil || its == own {
			t.Errorf("swtpm has no %s namespace of its own: %v", kind, err)
		}
	}
	status, _ := os.ReadFile(proc + "/status")
	limits, _ := os.ReadFile(proc + "/limits")
	got := strings.Join(strings.Fields(string(status)+string(limits)), " ")
	for _, want := range []string{
		fmt.Sprint("Uid: ", m.TPMUser), "CapPrm: 0000000000000000", "NoNewPrivs: 1", "Max file size 16777216 16777216",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for _, path := range []string{"/etc/passwd", "/proc", "/run", "/usr/bin/env", v.claim} {
		if _, err := os.Stat(proc + "/root" + path); err == nil {
			t.Errorf("swtpm sees %s", path)
		}
	}
	wayout.Check(t, proc)
	mounts, _ := os.ReadFile(proc + "/mounts")
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); strings.HasPrefix(f[3], "rw") != (f[1] == "/state") {
			t.Errorf("got mount %s", line)
		}
	}
	succeed(t, qemu.Process.Kill())
	waitUntil(t, "swtpm ends with qemu", func() bool { _, err := os.Stat(proc); return err != nil })
}
