package vm

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func words(list ...string) (out [][]byte) {
	for _, w := range list {
		out = append(out, []byte(w))
	}
	return out
}

// Shells pass the environment and arguments to the command unchanged.
func TestProgram(t *testing.T) {
	needProgram(t, "busybox", "busybox-static")
	special := "a 'b' \"c\" $d `e` \\ \n$(false)\nend "
	dir := t.TempDir()
	p := &agentapi.Process{
		Env: []agentapi.Variable{
			{Name: "PLAIN", Value: []byte(special)}, {Name: "odd-name.1", Value: []byte(special)}, {Name: "EMPTY"},
			{Name: "UID", Value: []byte("1000")}, // read-only in bash
			{Name: "ADDRESS", Value: []byte("at 10.0.0.1:80")},
		},
		Words: words("env", "LAST="+special, "sh", "-c", `pwd; tr '\0' '|' </proc/$$/environ; exit 7`), Dir: dir + "/it's",
		Message: "/dev/last",
	}
	got := map[string]string{}
	for _, f := range programFiles(p) {
		got[f.File] = string(f.Data)
		if err := os.WriteFile(filepath.Join(dir, f.File), f.Data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if want := "PLAIN=" + special + "\x00odd-name.1=" + special +
		"\x00EMPTY=\x00UID=1000\x00ADDRESS=at 10.0.0.1:80\x00"; got["environ"] != want {
		t.Errorf("environ %q", got["environ"])
	}
	for name, sh := range map[string][]string{"sh": {"sh"}, "busybox": {"busybox", "sh"}, "bash": {"bash", "--posix"}} {
		cmd := exec.Command(sh[0], append(sh[1:], filepath.Join(dir, "command"))...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.Output()
		if x, _ := err.(*exec.ExitError); x == nil || x.ExitCode() != 7 {
			t.Fatalf("%s: %v %s", name, err, out)
		}
		first, rest, _ := strings.Cut(string(out), "\n")
		vars := strings.Split(rest, "|")
		for _, want := range []string{"LAST=" + special, "PLAIN=" + special, "odd-name.1=" + special, "EMPTY=",
			"ADDRESS=at 10.0.0.1:80"} {
			if !slices.Contains(vars, want) {
				t.Errorf("%s: %q is not in %q", name, want, vars)
			}
		}
		if first != dir+"/it's" {
			t.Errorf("%s: in %q", name, first)
		}
		out, err = exec.Command(sh[0], append(sh[1:], "-c", `. "$1"; printf %s "$PLAIN"`, "sh",
			filepath.Join(dir, "env"))...).Output()
		if err != nil || string(out) != special {
			t.Errorf("%s: env file: %v %q", name, err, out)
		}
	}
	if strings.Contains(got["env"], "odd-name") || !strings.HasPrefix(got["command"], "#message /dev/last\n") {
		t.Errorf("%q %q", got["env"], got["command"])
	}
	p.Words = nil
	for _, f := range programFiles(p) {
		if f.File == "command" {
			t.Error("there is a command file without a command")
		}
	}
}
