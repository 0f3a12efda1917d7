package podruntime

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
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

// With a small memory limit, the kernel can kill runc's process before or after the end of "runc create". After a
// resize, the limit is that of the inputs, and Docker's is outdated.
func TestKillBeforeStartNamesSmallLimit(t *testing.T) {
	want := runtimespec.Container{Inputs: true}
	c, name := newOfPod(t, want)
	c.resources = map[string]any{"memory": map[string]any{"limit": 64 << 20}}
	dir, task := inputsOf(name, &want)
	t.Cleanup(func() { os.RemoveAll(filepath.Dir(string(dir))) })
	size := inputs.Size{Resources: runtimespec.Resources{MemoryLimit: 30 << 20}}
	if err := errors.Join(os.MkdirAll(string(dir), 0o700), dir.Write(&inputs.Container{Task: task, Size: size}),
		dir.WriteAlias(task, inputs.Alias{ID: "image"})); err != nil {
		t.Fatal(err)
	}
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

// runc reports the start before execve(2), and needs memory for that call. A program that is killed just after it must
// get no message about runc.
func TestKillAfterStartNamesSmallLimit(t *testing.T) {
	log, err := os.Open("/dev/kmsg")
	need.That(t, err == nil, "the kernel's log")
	log.Close()
	for victim, want := range map[string]bool{"runc": true, "program": false} {
		t.Run(victim, func(t *testing.T) {
			c, name := newOfPod(t, runtimespec.Container{})
			c.resources = map[string]any{"memory": map[string]any{"limit": 30 << 20, "swap": 30 << 20}}
			c.args = []string{"dd", "if=/dev/zero", "of=/dev/null", "bs=100M", "count=1"}
			if victim == "runc" {
				c.args = append([]string{"true"}, slices.Repeat([]string{strings.Repeat("x", 100<<10)}, 18)...)
				c.created = func() { leaveMemory(t, c, 1<<20) } // too little for a copy of the arguments
			}
			if _, err := c.run(""); err != nil {
				t.Fatal(err)
			}
			r := record(t, name)
			if last := r.Last(); last == nil || !last.OOMKilled ||
				strings.Contains(last.Message, "memory limit of 30Mi is probably too small") != want {
				t.Errorf("got the exit %+v", last)
			}
		})
	}
}

// leaveMemory lowers the memory limit of a created container, so that it can get only some more bytes.
func leaveMemory(t *testing.T, c *container, bytes int) {
	pid, _ := os.ReadFile(c.pidFile()) // the next read reports the error
	dir, counter := filepath.Split(memcgroup.OOMCounter(string(pid)))
	usage, limit := "memory.usage_in_bytes", "memory.limit_in_bytes"
	if counter == "memory.events" {
		usage, limit = "memory.current", "memory.max"
	}
	text, readErr := os.ReadFile(dir + usage)
	used, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err = cmp.Or(readErr, err); err == nil {
		err = os.WriteFile(dir+limit, []byte(strconv.Itoa(used+bytes)), 0o644)
	}
	if err != nil {
		t.Error(err)
	}
}
