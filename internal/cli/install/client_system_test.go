package install

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
)

// testClient returns a client whose files are all temporary.
func testClient(t *testing.T) Client {
	c := Client{Source: t.TempDir(), ProgramDir: t.TempDir(), DockerConfig: t.TempDir() + "/daemon.json",
		NomadConfigDir: t.TempDir(), CNIConfigDir: t.TempDir(), EtcDir: t.TempDir()}
	for _, name := range shipped.ForClient() {
		put(t, filepath.Join(c.Source, name), "")
	}
	put(t, c.NomadConfigDir+"/nomad.hcl", `data_dir = "/nonexistent"`) // so the VMs of other tests do not count
	return c
}

func put(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// applied applies an operation, and returns its output.
func applied(t *testing.T, operation func() (ClientPlan, error)) string {
	t.Helper()
	var out strings.Builder
	plan, err := operation()
	if err := errors.Join(err, plan.Run(&out, true)); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func wantInFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); !strings.Contains(string(got), want) {
		t.Errorf("%s lacks %q (error: %v)", path, want, err)
	}
}

func TestClientSetupOfSystem(t *testing.T) {
	c := testClient(t)
	modules := c.EtcDir + "/modules-load.d/nomad-kubelet.conf"
	if out := applied(t, c.Setup); strings.Contains(out, "apparmor") {
		t.Errorf("without a profile for swtpm: got %s", out)
	}
	wantInFile(t, modules, "br_netfilter\n")
	wantInFile(t, c.EtcDir+"/sysctl.d/90-nomad-kubelet-bridge.conf", "net.bridge.bridge-nf-call-iptables = 1\n")
	wantInFile(t, c.EtcDir+"/sysctl.d/90-nomad-kubelet-pids.conf", "kernel.pid_max = 4194304\n")

	others := []string{c.EtcDir + "/apparmor.d/usr.bin.swtpm", c.EtcDir + "/sysctl.d/90-nomad-kubelet.conf"}
	for _, path := range append(others, modules) {
		put(t, path, "# mine")
	}
	applied(t, c.Setup)
	wantInFile(t, modules, "# mine")
	wantInFile(t, c.EtcDir+"/apparmor.d/nomad-kubelet-swtpm", "profile nomad-kubelet-swtpm ")

	applied(t, c.Remove)
	if left, _ := filepath.Glob(c.EtcDir + "/*/*"); !slices.Equal(left, others) {
		t.Errorf("after the removal: got %q, want %q", left, others)
	}
}

// A client names a CPU model only if its qemu plugin accepts the option.
func TestClientSetupRespectsAllowlist(t *testing.T) {
	qemu := func(settings string) string { return "plugin \"qemu\" { config {\n" + settings + "\n} }" }
	for config, model := range map[string]string{
		``:                                  "max",
		qemu(`args_allowlist = [ ]`):        "max",
		qemu(`  # args_allowlist = ["-m"]`): "max",
		qemu("args_allowlist = [\n\"-m\", # [1]\n\"-cpu\",\n]"):                                 "max",
		qemu("args_allowlist = [\n\"-m\",\n# \"-cpu\",\n]"):                                     "",
		qemu(`args_allowlist = ["-m", /* "-cpu" */]`):                                           "",
		`plugin "qemu" { config { args_allowlist = ["-m"] } }`:                                  "",
		`plugin "other" { config { args_allowlist = ["-m"] } }`:                                 "max",
		`{"address": "http://a/#", "plugin": {"qemu": {"config": {"args_allowlist": ["-m"]}}}}`: "",
	} {
		t.Run("", func(t *testing.T) {
			c := testClient(t)
			put(t, c.NomadConfigDir+"/own.hcl", config)
			if out := applied(t, c.Setup); strings.Contains(out, "lacks -cpu") != (model == "") {
				t.Errorf("%s: got %s", config, out)
			}
			wantInFile(t, filepath.Join(c.NomadConfigDir, settingsFile), `qemu_cpu = "`+model+`"`)
		})
	}
	for list, want := range map[string]string{``: "true", `"-uuid", "-global"`: "true", `"-cpu", "-uuid"`: ""} {
		c := testClient(t)
		put(t, c.NomadConfigDir+"/own.hcl", qemu("args_allowlist = ["+list+"]"))
		if out := applied(t, c.Setup); strings.Contains(out, "lacks -global") != (want == "") {
			t.Errorf("%s: got %s", list, out)
		}
		wantInFile(t, filepath.Join(c.NomadConfigDir, settingsFile), `qemu_firmware_options = "`+want+`"`)
	}
}
