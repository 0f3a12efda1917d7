package vm

import (
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/confine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/swtpmprofile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The pod's event says why swtpm cannot use its state.
func TestTPMErrorIsReported(t *testing.T) {
	need.Root(t)
	needProgram(t, "swtpm", "swtpm")
	v := newTestVM(t, t.TempDir())
	launch(t, v.dir, " -chardev socket,id=a,path="+vmspec.TPM+" -tpmdev emulator,id=b,chardev=a -device tpm-crb,tpmdev=b")
	succeed(t, v.Prepare(t.Context(), vmspec.Machine{TPMUser: 1879048193}), os.Mkdir(v.path(vmspec.TPMState), 0o500))
	v.manage()
	v.wantEvent("Permission denied")
}

func TestTPMOutput(t *testing.T) {
	for text, want := range map[string][]string{
		"\nswtpm: Data client disconnected\n": nil,
		"swtpm: |first\nsecond\n|third\n":     {"swtpm: first"},
		strings.Repeat("x", 1000):             {strings.Repeat("x", 300)},
	} {
		var got []string
		output := &tpmOutput{report: func(line string) { got = append(got, line) }}
		for part := range strings.SplitSeq(text, "|") {
			_, _ = io.WriteString(output, part)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// AppArmor accepts the profile, which has the directory that swtpm sees. Nothing is loaded into the kernel.
func TestTPMProfile(t *testing.T) {
	need.Machine(t)
	need.Programs(t, "apt-get")
	// Installing the package would turn on AppArmor for the whole machine.
	parser := exec.Command("sh", "-ec", `
		if command -v apparmor_parser; then exec apparmor_parser --skip-kernel-load --skip-cache; fi
		(apt-get download apparmor || { apt-get update && apt-get download apparmor; }) </dev/null
		dpkg-deb -x apparmor_*.deb .
		PATH=sbin:usr/sbin apparmor_parser --skip-kernel-load --skip-cache --base "$PWD/etc/apparmor.d"`)
	parser.Dir, parser.Stdin = t.TempDir(), strings.NewReader(swtpmprofile.Text)
	if out, err := parser.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	if !strings.Contains(swtpmprofile.Text, "owner "+confine.Dir+"/") {
		t.Errorf("the profile has no rule for %s", confine.Dir)
	}
}
