package docs

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Each case is a good system, except for one program. An empty script removes that.
func TestMakeNamesWhatTheSystemLacks(t *testing.T) {
	uname := func(system, processor string) string {
		return "[ $1 = -s ] && echo " + system + " || echo " + processor
	}
	golang := func(version, toolchain string) string {
		return `case $* in version) echo go version go` + version + ` linux/amd64;; "env GOTOOLCHAIN") echo ` + toolchain +
			`;; *) echo started >&2;; esac`
	}
	const all, demos = "demo demo-container release", "demo demo-container"
	for _, tc := range []struct{ targets, program, script, want string }{
		{demos, "go", golang("1.100.1", "local"), "started"},
		{demos, "go", golang("1.22.2", "auto"), "started"},
		{all, "go", golang("1.24.4", "local"), "Go 1.24 is too old: install Go 1."},
		{all, "go", golang("1.19", ""), "Go 1.19 is too old"},
		{all, "go", "", "go is not on PATH: install Go 1."},
		{demos, "uname", uname("Linux", "aarch64"), "this is aarch64: use an x86-64 machine"},
		{demos, "uname", uname("Darwin", "arm64"), "this is arm64: use an x86-64 machine"},
		{all, "uname", uname("Darwin", "x86_64"), "needs Linux, and this is Darwin"},
		{"demo", "id", "echo 1000", `run sudo env "PATH=$PATH" make demo`},
		{"demo-container", "id", "echo 1000", "started"},
		{"demo", "apt-get", "", "use Debian or Ubuntu, or make demo-container"},
		{"demo release", "conda", "", "install micromamba"},
		{"demo-container", "docker", "", "install Docker"},
		{"demo-container", "docker", "echo '/ []'; exit 1", "Docker does not answer: start it"},
		{"demo-container", "docker", "echo linux/aarch64", "Docker runs on linux/aarch64"},
		{"demo-container", "docker", "echo 'linux/x86_64 [name=rootless]'", "Docker is rootless"},
		{"release", "tar", "echo bsdtar", "GNU tar is missing"},
		{"release", "git", "echo 1234abc", "VERSION=1234abc is not a version"},
	} {
		dir := emptyCheckout(t)
		scripts := map[string]string{
			"uname": uname("Linux", "x86_64"), "go": golang("1.100", "local"), "id": "echo 0", "git": "echo v1.0.0",
			"docker": "echo linux/x86_64", "timeout": `shift; "$@"`, "tar": "echo 'tar (GNU tar)'",
			"apt-get": ":", "conda": ":", "gzip": ":", "sha256sum": ":",
		}
		scripts[tc.program] = tc.script
		for name, script := range scripts {
			if script == "" {
				continue
			}
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		for target := range strings.FieldsSeq(tc.targets) {
			cmd := exec.Command("make", "-j2", target)
			cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir}
			out, err := cmd.CombinedOutput()
			stopped := err != nil && !strings.Contains(string(out), "started")
			if !strings.Contains(string(out), tc.want) || stopped == (tc.want == "started") {
				t.Errorf("make %s with the %s %q: want %q, got %v:\n%s", target, tc.program, tc.script, tc.want, err, out)
			}
		}
	}
}

// emptyCheckout returns a directory with links to the makefiles, and to the programs that each system has.
func emptyCheckout(t *testing.T) string {
	dir := t.TempDir()
	link := func(path string, err error) {
		if err := errors.Join(err, os.Symlink(path, filepath.Join(dir, filepath.Base(path)))); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"Makefile", "go.mod", "tools"} {
		link(filepath.Abs("../../" + name))
	}
	for _, name := range []string{"bash", "sed", "grep"} {
		link(exec.LookPath(name))
	}
	return dir
}
