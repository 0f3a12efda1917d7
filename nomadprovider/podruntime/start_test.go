package podruntime

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// runc reports the start of all but the first of these.
func TestOnlyRunningProgramIsConfirmed(t *testing.T) {
	for program, text := range map[string]string{
		"missing": "", "no-interpreter": "#!/bin/missing\n", "other-format": "\x7fELF", "works": "#!/bin/sh\nexec sleep 600\n",
	} {
		t.Run(program, func(t *testing.T) {
			c, name := newOfPod(t, runtimespec.Container{})
			if c.args = []string{"/" + program}; text != "" {
				if err := os.WriteFile(filepath.Join(c.bundle, c.root, program), []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			c.started = func() {
				if r := record(t, name); !r.Running() || r.Unconfirmed == (program == "works") {
					t.Errorf("got the record %+v", r)
				}
				_ = c.call("kill", c.id, "9").Run() // fails if it has ended
			}
			if _, err := c.run(""); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// With a small memory limit, the kernel can kill runc's process before or after the end of "runc create".
func TestKillBeforeStartNamesSmallLimit(t *testing.T) {
	c, name := newOfPod(t, runtimespec.Container{})
	c.resources = map[string]any{"memory": map[string]any{"limit": 30 << 20}}
	c.created = func() {
		text, _ := os.ReadFile(c.pidFile()) // Atoi reports the error
		pid, err := strconv.Atoi(string(text))
		if err != nil || unix.Kill(pid, unix.SIGKILL) != nil || !exits(c.pidFile()) {
			t.Errorf("process %q has not ended", text)
		}
	}
	if _, err := c.run(""); err != nil {
		t.Fatal(err)
	}
	r := record(t, name)
	if last := r.Last(); last == nil || !strings.Contains(last.Message, "memory limit of 30Mi is probably too small") {
		t.Errorf("got the exit %+v", last)
	}
}
