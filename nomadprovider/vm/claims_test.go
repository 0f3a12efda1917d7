package vm

import (
	"errors"
	"os"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// A VM touches no claim that a container has, and has its own until qemu ends.
func TestClaimIsLocked(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	container := claimlock.Holder{
		Allocation: "b", Log: "ns_b_u/c", PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: v.claim}},
	}
	wantBusy := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, claimlock.ErrBusy) {
			t.Errorf("%s: got error %v, want a busy claim", what, err)
		}
	}
	release, err := v.locks.Acquire(container)
	succeed(t, err)
	wantBusy("root disk", v.Prepare(t.Context(), suspendsIn(v.claim)))
	wantBusy("mounted disk", v.MakeClaimDisk(agentapi.Entry{Disk: v.claim + "/disk.img", SizeMB: 1}))
	release()
	succeed(t, v.Prepare(t.Context(), suspendsIn(v.claim)))

	release, err = v.locks.Acquire(container)
	succeed(t, err)
	qemu := launch(t, v.dir, rootArgs)
	v.manage()
	v.wantEvent("in use by pod ns/b")
	release()
	v.awaitGuest()
	_, err = v.locks.Acquire(container)
	wantBusy("container", err)

	succeed(t, os.RemoveAll(string(v.locks)), v.claims().adopt(v.qemu()))
	_, err = v.locks.Acquire(container)
	wantBusy("container after an upgrade", err)
	succeed(t, qemu.Process.Kill())
	waitUntil(t, "the claim is free", func() bool { _, err := v.locks.Acquire(container); return err == nil })
}
