package podruntime

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// If runsc has disappeared, no container runs with runc instead. TestSandbox in test/e2e runs the real runsc.
func TestSandboxWithoutRunsc(t *testing.T) {
	for name, want := range map[string]*runtimespec.Container{"pod": {}, "GPU": {GPU: true}, "other": nil} {
		t.Run(name, func(t *testing.T) {
			c := newContainer(t, "echo ran")
			if want != nil {
				c.want(*want)
			}
			// Docker makes such a script for a runtime with arguments.
			c.program = filepath.Join(t.TempDir(), "runtime")
			script := "#!/bin/sh\nexec " + os.Args[0] + " " + gvisor.Flag + "/nonexistent/runsc \"$@\"\n"
			if err := os.WriteFile(c.program, []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
			if out, err := c.run(""); err == nil || !strings.Contains(err.Error(), gvisor.Install) {
				t.Errorf("got output %q and error %v, want the fix", out, err)
			}
		})
	}
}

// An image cannot choose the source of the mount at /tmp.
func TestSandboxTmp(t *testing.T) {
	for script, want := range map[string]int{
		"true": 1, "mkdir tmp": 1, "mkdir -p tmp/a": 0, "mkfifo tmp": 0, "mkdir a; ln -s a tmp": 0,
		"ln -s " + t.TempDir() + " tmp": 0,
	} {
		build := exec.Command("sh", "-c", script)
		build.Dir = t.TempDir()
		if err := build.Run(); err != nil {
			t.Fatal(err)
		}
		mounts, err := withTmpOnDisk(rootFS{Path: build.Dir}, nil)
		if err != nil || len(mounts) != want {
			t.Errorf("%s: got the mounts %v and error %v, want %d", script, mounts, err, want)
		}
	}
}
