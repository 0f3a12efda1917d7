package vm

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// An agent is killed while qemu works on its request. The next agent gets that response, and still starts the guest.
func TestResponseForKilledAgent(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	qemu := launch(t, v.dir, rootArgs+memoryArgs)
	succeed(t, v.Prepare(t.Context(), suspendsIn(v.claim)), v.beforeStart(v.qemu()))
	start, err := monitor.Dial(t.Context(), v.path(vmspec.Start))
	succeed(t, err)
	defer start.Close()
	waitUntil(t, "qemu listens", func() bool { return v.files().Has(vmspec.Control) })
	killed, err := monitor.Dial(t.Context(), v.path(vmspec.Control))
	pipe := v.path("pipe")
	succeed(t, err, syscall.Mkfifo(pipe, 0o600))
	sockets := func() (list []string) {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", qemu.Process.Pid)) // the pattern is valid
		for _, file := range files {
			if target, err := os.Readlink(file); err == nil && !filepath.IsAbs(target) {
				list = append(list, target)
			}
		}
		return list
	}

	// This request lasts until the pipe is read.
	_, err = fmt.Fprintf(killed, `{"execute":"qmp_capabilities"}`+
		`{"execute":"pmemsave","arguments":{"val":0,"size":4194304,"filename":%q}}`, pipe)
	succeed(t, err)
	dump, err := os.Open(pipe)
	before := sockets()
	succeed(t, err, killed.Close())
	v.takeOverNow()
	waitUntil(t, "qemu accepts the next agent", func() bool {
		return slices.ContainsFunc(sockets(), func(s string) bool { return !slices.Contains(before, s) })
	})
	_, err = io.Copy(io.Discard, dump)
	succeed(t, err, dump.Close())
	v.awaitGuest()
}
