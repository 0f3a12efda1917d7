package vm

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func (v diskVM) awaitSizes(rootMB, dataMB int64) {
	v.t.Helper()
	waitUntil(v.t, "the disks have their sizes", func() (have bool) {
		succeed(v.t, v.ask(func(ctx context.Context, q monitor.Monitor) error {
			root, _ := q.SizeOf(ctx, "root")
			data, err := q.SizeOf(ctx, "vol-a")
			have = root == rootMB*mebibyte && data == dataMB*mebibyte
			return err
		}))
		return have
	})
}

// awaitEvent skips the events before one with a text.
func (v diskVM) awaitEvent(text string) {
	v.t.Helper()
	waitUntil(v.t, "event "+text, func() bool { return len(v.events) > 0 && strings.Contains(<-v.events, text) })
}

// The guest has no system, so the file system of the mounted claim never grows.
func TestGrowth(t *testing.T) {
	v := newDiskVM(t, t.TempDir(), t.TempDir(), 1, 1)
	kill := v.manageUntilKill()
	v.sizes(2, 3)
	v.awaitSizes(2, 3)
	v.awaitEvent("2 MiB in the root disk")
	kill()

	v = v.successor()
	v.manage()
	v.awaitGuest()
	v.sizes(4, 3)
	v.awaitSizes(4, 3)
	waitUntil(t, "only the file system is missing", func() bool {
		return v.Lacks(v.claim, 4*mebibyte) == "" && strings.Contains(v.Lacks(v.data, 3*mebibyte), "the file system")
	})

	// The claims grow again while the VM is suspended.
	v.suspendNow()
	v = newDiskVM(t, v.claim, v.data, 5, 6)
	v.manage()
	v.wantEvent(reasonResumed)
	v.awaitSizes(5, 6)

	// A boot leaves nothing to wait for.
	v.suspendNow()
	succeed(t, os.Remove(v.path(diskfile.SavedFile)))
	v = newDiskVM(t, v.claim, v.data, 5, 7)
	v.manage()
	v.awaitGuest()
	waitUntil(t, "the guest has the size", func() bool { return v.Lacks(v.data, 7*mebibyte) == "" })
}

func TestDisksWithoutControlSocket(t *testing.T) {
	v := diskVM{newTestVM(t, t.TempDir()), t.TempDir(), t.TempDir()}
	disk := agentapi.Entry{Disk: v.data + "/disk.img", Raw: true, Persistent: "a", SizeMB: 1}
	succeed(t, os.Symlink(disk.Disk, v.path("local/vol-a.img")), v.MakeClaimDisk(disk))
	launch(t, v.dir, qemuargs.Claim)
	v.manage()
	waitUntil(t, "qemu runs", func() bool { return v.process.Load() != nil && v.Running() && v.Writes(v.data) })
	disk.SizeMB = 2
	succeed(t, v.MakeClaimDisk(disk))
	v.awaitEvent("recreate the pod")
	_, _, err := v.Capture(t.Context(), []string{v.data}, v.create)
	if lacks := v.Lacks(v.data, 2*mebibyte); lacks != machine.ErrNoControl.Error() || err != machine.ErrNoControl {
		t.Errorf("the guest lacks %q, and a copy gets %v", lacks, err)
	}
}

// No size that a claim can have keeps a VM from its next start.
func TestGrowthBeyondLimits(t *testing.T) {
	const tooLargeMB, largestMB = 1500 << 20, volumesize.Largest / mebibyte
	v := runDiskVM(t, 1, 1)
	v.sizes(tooLargeMB, 1)
	v.awaitSizes(largestMB, 1)
	waitUntil(t, "the claim waits for nothing", func() bool { return v.Lacks(v.claim, tooLargeMB*mebibyte) == "" })
	// An earlier release has grown it further.
	succeed(t, v.ask(func(ctx context.Context, q monitor.Monitor) error { return q.Resize(ctx, "root", tooLargeMB*mebibyte) }))
	v.suspendNow()
	succeed(t, os.Remove(v.path(diskfile.SavedFile)))
	v = newDiskVM(t, v.claim, v.data, largestMB, largestMB) // ext4 has no such files
	v.manage()
	v.awaitGuest()
}
