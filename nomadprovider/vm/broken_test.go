package vm

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// newBrokenVM returns a qemu in the state that only KVM causes. It gets there by a migration, which has the name of the
// state in a field of 100 bytes.
func newBrokenVM(t *testing.T) (*testVM, *exec.Cmd) {
	stream, claim := t.TempDir()+"/stream", t.TempDir()
	migrate := func(args, command, uri string, want monitor.Status) (*testVM, *exec.Cmd) {
		v := newTestVM(t, claim)
		qemu := launch(t, v.dir, rootArgs+memoryArgs+" -device isa-debug-exit"+args)
		succeed(t, v.Prepare(t.Context(), suspendsIn(claim)), v.beforeStart(v.qemu()))
		start, err := monitor.Dial(t.Context(), v.path(vmspec.Start))
		succeed(t, err)
		t.Cleanup(func() { start.Close() })
		waitUntil(t, "qemu answers", func() bool { return v.status() != "" })
		succeed(t, v.ask(func(ctx context.Context, q monitor.Monitor) error {
			return q.Run(ctx, command, monitor.Args{"uri": uri}, nil)
		}))
		waitUntil(t, "the migration has ended", func() bool { return v.status() == want })
		return v, qemu
	}
	_, source := migrate("", "migrate", "exec:cat >"+stream+".new; mv "+stream+".new "+stream, "postmigrate")
	var data []byte
	waitUntil(t, "the stream is complete", func() bool { data, _ = os.ReadFile(stream); return data != nil })
	succeed(t, source.Process.Kill())
	_ = source.Wait()
	data = bytes.Replace(data, []byte("\x0aprelaunch\x00\x00\x00\x00\x00"), []byte("\x0finternal-error"), 1)
	succeed(t, os.WriteFile(stream, data, 0o600))
	return migrate(" -incoming defer", "migrate-incoming", "exec:cat "+stream, monitor.InternalError)
}

func TestBrokenGuestEnds(t *testing.T) {
	t.Parallel()
	for name, suspend := range map[string]bool{"by itself": false, "at a suspend": true} {
		t.Run(name, func(t *testing.T) {
			v, qemu := newBrokenVM(t)
			ctx, ended := context.WithCancel(t.Context())
			p := v.newProcess(ctx, v.qemu())
			go func() { defer ended(); _ = qemu.Wait() }()
			if suspend {
				succeed(t, v.beginSuspend(p, suspendsIn(v.claim).Root)())
			} else {
				go v.takeOver(p)
			}
			v.wantEvent("GuestBroken")
			<-ctx.Done()
			if code := qemu.ProcessState.ExitCode(); code != 1 || v.files().Has(diskfile.SavedFile) {
				t.Errorf("got exit code %d, want 1 and no saved memory", code)
			}
		})
	}
}
