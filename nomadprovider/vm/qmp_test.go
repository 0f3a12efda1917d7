package vm

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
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

// qemu's own trace counts the connections to all its sockets, while metrics are read and a log is followed.
func TestIdleVMGetsNoConnections(t *testing.T) {
	t.Parallel()
	const accepted = "qio_channel_socket_accept_complete"
	v := newTestVM(t, t.TempDir())
	v.command.exists.Store(true)
	launch(t, v.dir, rootArgs+" -D trace -trace "+accepted+" -qmp unix:"+vmspec.QMPMonitor+asServer+
		" -device virtio-balloon-pci,id=balloon -drive if=none,format=raw,file="+guestapi.Disk+
		" -chardev socket,id=guest,path="+guestapi.Socket+asServer)
	succeed(t, v.Prepare(t.Context(), suspendsIn(v.claim)))
	v.manage()
	v.awaitGuest()
	connections := func() int {
		trace, err := os.ReadFile(v.path("trace"))
		succeed(t, err)
		return bytes.Count(trace, []byte(accepted))
	}
	const want = 3 // the start, the monitor, and the port of the guest program
	waitUntil(t, "the agent has connected", func() bool { return connections() >= want })
	for end := time.Now().Add(*idleTime); time.Now().Before(end); {
		// It waits for the guest's statistics, which can reach its limit on a busy machine.
		if _, _, err := v.Inspect(t.Context()); err != nil && !errors.Is(err, context.DeadlineExceeded) || !v.Running() {
			t.Fatalf("the VM does not run: %v", err)
		}
	}
	if got := connections(); got != want {
		t.Errorf("qemu has accepted %d connections, want %d", got, want)
	}
}

var idleTime = flag.Duration("idle", 5*time.Second, "how long TestIdleVMGetsNoConnections watches")
