package vm

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func runSuspending(t *testing.T, claim, args string) *testVM {
	t.Helper()
	v := newTestVM(t, claim)
	v.record.Deadline = func() time.Time { return time.Now().Add(time.Second) }
	launch(t, v.dir, rootArgs+memoryArgs+args)
	succeed(t, v.Prepare(t.Context(), suspendsIn(claim)))
	v.manage()
	v.awaitGuest()
	return v
}

// A guest that cannot sync is saved with a warning. A memory without a version has the first.
func TestSuspendUnsynced(t *testing.T) {
	for want, args := range map[string]string{
		"no guest agent": "",
		"sync took more": " -serial unix:" + vmspec.GuestAgent + asServer, // an open port that never answers
	} {
		v := runSuspending(t, t.TempDir(), args)
		succeed(t, v.Stop(t.Context(), true))
		v.wantEvent(want)
		v.wantEvent(reasonSuspended)
		waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
		saved, err := os.ReadFile(v.path(diskfile.SavedFile))
		rest, found := bytes.CutPrefix(saved, []byte(`{"definition":1,`))
		if !found {
			t.Fatalf("got %s, want a version", saved)
		}
		succeed(t, err, os.WriteFile(v.path(diskfile.SavedFile), append([]byte("{"), rest...), 0o600))
		runSuspending(t, v.claim, args).wantEvent(reasonResumed)
	}
}

// The memory fits a copy of its volume, but no other CPU and no disk that was written. The disk has whole seconds.
func TestResumeElsewhere(t *testing.T) {
	const args = " -cpu Nehalem"
	v := runSuspending(t, t.TempDir(), args)
	succeed(t, os.Chtimes(v.path(vmspec.RootDisk), time.Time{}, time.Now().Truncate(time.Second)),
		v.Stop(t.Context(), true))
	waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
	for name, c := range map[string]struct{ args, change, want string }{
		"copy":            {args, "true", reasonResumed},
		"earlier release": {args, `sed -i 's/"cpu":/"unknown":/' suspended.json`, reasonResumed},
		"other model":     {" -cpu core2duo", "true", "the CPU model was"},
		"fewer features":  {args + ",popcnt=off", "true", "the CPU lacks features that it had: popcnt."},
		"written right after the save": {
			args, "touch -d @$(stat -c %Y suspended.json) root.qcow2", "disk root.qcow2 has changed"},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command("sh", "-ec", `tar -C "$0" --format=posix -c . | tar -x; `+c.change, v.claim)
			cmd.Dir = t.TempDir()
			succeed(t, cmd.Run())
			runSuspending(t, cmd.Dir, c.args).wantEvent(c.want)
		})
	}
}

// A failed save follows no link, and the guest gets to shut down.
func TestFailedSave(t *testing.T) {
	v := runSuspending(t, t.TempDir(), "")
	outside := writeOverlay(t, t.TempDir()+"/outside", "", "")
	succeed(t, os.Remove(v.path(vmspec.MemoryDisk)), os.Symlink(outside, v.path(vmspec.MemoryDisk)),
		v.Stop(t.Context(), true))
	v.wantEvent(reasonFailedFlush)
	v.wantEvent(reasonFailedSuspend)
	v.awaitGuest()
	succeed(t, diskfile.CheckQcow2(outside))
}

// A memory fits the machine of a later definition, and a client with other firmware options.
func TestResumeInLaterDefinition(t *testing.T) {
	const (
		last   = " -sandbox on"
		filler = " -action panic=none"
		uuid   = " -uuid 60b9ff2d-18af-85eb-b06c-bd9ad5889dfb"
	)
	for machine, power := range map[string]string{"pc": "PIIX4_PM", "q35": "ICH9-LPC"} {
		claim, first := t.TempDir(), " -machine "+machine+" -device virtio-serial-pci -device virtio-blk-pci,drive=root"
		for i, step := range []struct {
			definition int
			args, want string
		}{
			{1, first, ""},
			{2, first + qemuargs.Added + uuid + " -global " + power + ".disable_s3=1", reasonResumed},
			{2, first + qemuargs.Added + filler + filler, reasonResumed},
			{2, first + qemuargs.Added + " -device pvpanic", "other devices"},
			{1, first, "the machine had version 2"},
			{2, first + " -device pvpanic" + qemuargs.Added, "other devices"},
		} {
			t.Run(fmt.Sprint(machine, i), func(t *testing.T) {
				v, m := newTestVM(t, claim), suspendsIn(claim)
				m.Root.Suspend.Definition, v.record.Deadline = step.definition, time.Now
				launch(t, v.dir, rootArgs+memoryArgs+step.args+last)
				succeed(t, v.Prepare(t.Context(), m))
				v.manage()
				v.awaitGuest()
				if step.want != "" {
					v.wantEvent(step.want)
				}
				succeed(t, v.Stop(t.Context(), true))
				waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
			})
		}
	}
}
