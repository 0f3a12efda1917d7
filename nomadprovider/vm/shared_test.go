package vm

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Here qemu opens files that nobody has checked, as if another machine had changed them after the check.
func TestReferencesOfSharedDisks(t *testing.T) {
	const backing, dataFile = "backing_fmt=raw,backing_file=", "data_file="
	for name, tc := range map[string]struct {
		file, header, args string
		refused            bool
	}{
		"data file of root":   {vmspec.RootDisk, dataFile, ",backing=", true},
		"data file of memory": {vmspec.MemoryDisk, dataFile, ",backing=", true},
		"backing file":        {vmspec.RootDisk, backing, "", true},
		"as in a job":         {vmspec.RootDisk, backing, ",backing=", false},
	} {
		t.Run(name, func(t *testing.T) {
			v, outside := newTestVM(t, t.TempDir()), writeOverlay(t, t.TempDir()+"/outside", "", "")
			writeOverlay(t, v.path(vmspec.RootDisk), "", "")
			writeOverlay(t, v.path(vmspec.MemoryDisk), "", "")
			qemuImg(t, "create", "-f", "qcow2", "-o", tc.header+outside, v.path(tc.file), "1M")
			launch(t, v.dir, rootArgs+tc.args+memoryArgs+tc.args)
			waitUntil(t, "qemu starts", func() bool {
				conn, err := monitor.Dial(t.Context(), v.path(vmspec.Start))
				return err == nil && conn.Close() == nil
			})
			err := v.ask(func(ctx context.Context, q monitor.Monitor) error {
				return checkReferences(ctx, q, &vmspec.Root{Persistent: podmount.NFS{}.ID()})
			})
			if (err != nil) != tc.refused || err != nil && !strings.Contains(err.Error(), "another file") {
				t.Errorf("got %v", err)
			}
		})
	}
}

// A stopped qemu is like one that waits for its storage server.
func TestKillBlockedQemu(t *testing.T) {
	t.Parallel()
	v := runSuspending(t, t.TempDir(), "")
	succeed(t, syscall.Kill(v.process.Load().PID, syscall.SIGSTOP), v.Kill(t.Context()))
	waitUntil(t, "qemu has ended", func() bool { return v.process.Load() == nil })
}
