package vm

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// runWithData returns a VM whose memory has 12 MiB that a save must write. It has no way into its guest.
func runWithData(t *testing.T, claim string) (v *testVM, args string) {
	data := filepath.Join(t.TempDir(), "data")
	succeed(t, os.WriteFile(data, []byte(strings.Repeat("data", 3*mebibyte)), 0o600))
	args = " -device loader,force-raw=on,addr=0x200000,file=" + data
	return runSuspending(t, claim, args), args
}

// try returns when the memory is saved, or the trial has failed. pause precedes the save.
func (v *testVM) try(ctx context.Context, pause func()) (result <-chan error) {
	saved, done := make(chan struct{}), make(chan error, 1)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		done <- v.Trials.Suspend(ctx, Trial{
			Reserve: func(uint64) int64 { return 0 }, Pause: func(context.Context) func() { pause(); return func() {} },
			Saved: func(time.Time) error { close(saved); return nil },
		})
	}()
	select {
	case <-saved:
	case <-ended:
	}
	return done
}

func (v *testVM) wantNoMemory() {
	v.t.Helper()
	v.awaitGuest()
	var memory unix.Stat_t
	succeed(v.t, unix.Stat(v.path(vmspec.MemoryDisk), &memory))
	if v.files().Has(diskfile.SavedFile) || v.files().Has(diskfile.UnfinishedFile) || memory.Blocks*512 > 2*mebibyte {
		v.t.Fatalf("the guest goes on beside a saved memory, or a part of %d bytes", memory.Blocks*512)
	}
}

// suspendAndResume shows that a VM can still be suspended.
func (v *testVM) suspendAndResume(args string) {
	v.t.Helper()
	result := v.try(v.t.Context(), func() {})
	succeed(v.t, v.Stop(v.t.Context(), true), <-result)
	waitUntil(v.t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
	runSuspending(v.t, v.claim, args).wantEvent(reasonResumed)
}

func TestTrialThatIsGivenUp(t *testing.T) {
	v, args := runWithData(t, t.TempDir())
	for range 2 {
		ctx, hangUp := context.WithCancel(t.Context())
		result := v.try(ctx, func() {})
		if !v.files().Has(diskfile.SavedFile) {
			t.Fatal("the memory is not saved: ", <-result)
		} else if hangUp(); <-result == nil {
			t.Fatal("the trial has succeeded")
		}
		v.wantNoMemory()
	}
	v.suspendAndResume(args)
}

func TestTrialMeetsShutdown(t *testing.T) {
	v, _ := runWithData(t, t.TempDir())
	result := v.try(t.Context(), func() {})
	succeed(t, v.SuspendAtEnd(false), v.Stop(t.Context(), true))
	if err := <-result; !errors.Is(err, errStopped) {
		t.Fatalf("got %v, want %v", err, errStopped)
	}
	v.wantNoMemory()
	waitUntil(t, "the guest is asked to shut down", func() bool { return v.command.stop.Load() == v.socketID() })
	succeed(t, v.Kill(t.Context()))
	v.wantEvent(reasonFailedFlush)
	v.wantEvent(reasonKilled)
}

// The disk is full before the trial, or fills up after its check.
func TestTrialWithoutRoom(t *testing.T) {
	need.Root(t)
	claim := t.TempDir()
	succeed(t, unix.Mount("tmpfs", claim, "tmpfs", 0, "size=64m"))
	t.Cleanup(func() { succeed(t, unix.Unmount(claim, unix.MNT_DETACH)) })
	v, args := runWithData(t, claim)
	filler := filepath.Join(claim, "filler")
	fill := func(left int) { succeed(t, os.WriteFile(filler, make([]byte, (62-left)*mebibyte), 0o600)) }
	fill(10)
	err := <-v.try(t.Context(), func() { t.Error("the guest is disturbed") })
	if err == nil || !strings.Contains(err.Error(), "free some") {
		t.Fatalf("got %v, want a refusal", err)
	}
	for _, left := range []int{4, 10, 16} {
		succeed(t, os.Remove(filler))
		if err := <-v.try(t.Context(), func() { fill(left) }); err == nil || !strings.Contains(err.Error(), "save the memory") {
			t.Fatalf("with %d MiB: got %v, want a failed save", left, err)
		}
		v.wantNoMemory()
	}
	succeed(t, os.Remove(filler))
	v.suspendAndResume(args)
}

func TestTrialOfEarlierAgent(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	earlier := v.otherAgent()
	launch(t, v.dir, rootArgs+memoryArgs)
	succeed(t, earlier.Prepare(t.Context(), suspendsIn(v.claim)))
	ctx, restart := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- earlier.manageStarts(ctx) }()
	earlier.awaitGuest()
	result := earlier.try(t.Context(), func() {})
	restart()
	if succeed(t, <-ended); <-result == nil || !v.files().Has(diskfile.SavedFile) {
		t.Fatal("the earlier agent has ended its trial")
	}
	v.manage()
	v.wantNoMemory()
}
