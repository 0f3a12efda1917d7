package vm

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
)

var (
	// writesSector copies the boot sector to sector 17 with the BIOS, and halts if that fails: xor ax, ax; mov es, ax;
	// mov ax, 0x301; mov bx, 0x7c00; mov cx, 17; mov dx, 0x80; int 0x13; again: jc again.
	writesSector = []byte{
		0x31, 0xc0, 0x8e, 0xc0, 0xb8, 0x01, 0x03, 0xbb, 0x00, 0x7c, 0xb9, 0x11, 0x00, 0xba, 0x80, 0x00, 0xcd, 0x13, 0x72, 0xfe,
	}
	// forgetsButton is: mov dx, 0x600; mov ax, 0x100; out dx, ax.
	forgetsButton = []byte{0xba, 0x00, 0x06, 0xb8, 0x00, 0x01, 0xef}
	// sleeps is: mov dx, 0x604; mov ax, 0x2400; out dx, ax.
	sleeps = []byte{0xba, 0x04, 0x06, 0xb8, 0x00, 0x24, 0xef}
)

// bootDisk writes a sparse disk with the steps of a guest, and returns qemu's arguments for it.
func bootDisk(t *testing.T, path string, steps ...[]byte) (args string) {
	t.Helper()
	sector := make([]byte, 512)
	copy(sector, slices.Concat(steps...))
	sector[510], sector[511] = 0x55, 0xaa
	succeed(t, os.WriteFile(path, sector, 0o600), os.Truncate(path, mebibyte))
	return " -serial file:console -drive if=none,id=vol-data,format=raw,file=" + path +
		" -device virtio-blk-pci,drive=vol-data"
}

func (v *testVM) awaitConsole() {
	v.t.Helper()
	waitUntil(v.t, "the guest is up", func() bool { data, _ := os.ReadFile(v.path("console")); return len(data) > 0 })
}

func (v *testVM) awaitExit() {
	v.t.Helper()
	waitUntil(v.t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
}

// A guest that misses the first press of the power button gets another one.
func TestButtonIsRepeated(t *testing.T) {
	t.Parallel()
	v := newTestVM(t, t.TempDir())
	qemu := launch(t, v.dir, bootDisk(t, v.path("disk"), enablesButton, isUp, awaitsButton, forgetsButton, awaitsButton,
		powersOff))
	v.manage()
	v.awaitConsole()
	succeed(t, v.Stop(t.Context(), true))
	v.awaitExit()
	succeed(t, qemu.Wait())
}

func TestSleepingGuestIsWoken(t *testing.T) {
	t.Parallel()
	v := newTestVM(t, t.TempDir())
	launch(t, v.dir, qemuargs.Control+bootDisk(t, v.path("disk"), isUp, sleeps, halts))
	v.manage()
	// Without a vector for the wakeup, the BIOS boots again.
	waitUntil(t, "the guest wakes up", func() bool { data, _ := os.ReadFile(v.path("console")); return len(data) > 1 })
}

// A saved memory does not say that the guest sleeps, so nothing would wake it after the resume.
func TestSleepingGuestIsSuspended(t *testing.T) {
	t.Parallel()
	claim := t.TempDir()
	args := rootArgs + memoryArgs + bootDisk(t, t.TempDir()+"/disk", isUp, sleeps, halts)
	start := func() *testVM {
		v := newTestVM(t, claim)
		launch(t, v.dir, args)
		succeed(t, v.Prepare(t.Context(), suspendsIn(claim)))
		v.manage()
		return v
	}
	v := start()
	v.awaitConsole()
	waitUntil(t, "the guest sleeps", func() bool { return v.status() == monitor.Asleep })
	succeed(t, v.Stop(t.Context(), true))
	v.wantEvent(reasonSuspended)
	v.awaitExit()

	v = start()
	v.wantEvent(reasonResumed)
	v.awaitConsole()
}

// A guest whose write finds no room waits, with one event. It can be suspended meanwhile, and its write is not lost.
func TestFullDisk(t *testing.T) {
	need.Root(t)
	t.Parallel()
	storage, claim := t.TempDir(), t.TempDir()
	succeed(t, unix.Mount("tmpfs", storage, "tmpfs", 0, "size=64k"))
	t.Cleanup(func() { succeed(t, unix.Unmount(storage, unix.MNT_DETACH)) })
	args := bootDisk(t, storage+"/disk", writesSector, isUp, halts)
	if os.WriteFile(storage+"/filler", make([]byte, 64<<10), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	start := func() *testVM {
		v := newTestVM(t, claim)
		launch(t, v.dir, rootArgs+memoryArgs+args)
		succeed(t, v.Prepare(t.Context(), suspendsIn(claim)))
		v.manage()
		return v
	}
	v := start()
	v.wantEvent("DiskFull: The VM is paused until the storage of its disk data has room")
	time.Sleep(3 * time.Second) // the next attempt must not give an event
	succeed(t, v.Stop(t.Context(), true))
	v.wantEvent(reasonFailedFlush)
	v.wantEvent(reasonSuspended)
	v.awaitExit()

	v = start()
	v.wantEvent(reasonResumed)
	v.wantEvent("DiskFull")
	succeed(t, os.Remove(storage+"/filler"))
	v.wantEvent("DiskHasRoom")
	v.awaitConsole()
	if disk, err := os.ReadFile(storage + "/disk"); err != nil || !bytes.Equal(disk[16*512:][:512], disk[:512]) {
		t.Errorf("the disk lacks the write (error: %v)", err)
	}
}
