package vm

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

var (
	// echoes copies the second serial port to the console: again: awaitsAgent; mov dx, 0x2f8; in al, dx; mov dx, 0x3f8;
	// out dx, al; jmp again.
	echoes = slices.Concat(awaitsAgent, []byte{0xba, 0xf8, 0x02, 0xec, 0xba, 0xf8, 0x03, 0xee, 0xeb, 0xee})
)

// The first request of a suspend fails, because earlier ones have filled the queue of the socket. qemu then recovers.
func TestSuspendAfterStall(t *testing.T) {
	defer func(old time.Duration) { monitor.RequestPatience = old }(monitor.RequestPatience)
	monitor.RequestPatience = time.Second
	v := runSuspending(t, t.TempDir(), "")
	pid := v.process.Load().PID
	succeed(t, syscall.Kill(pid, syscall.SIGSTOP))
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		_, _, _ = v.Inspect(t.Context())
	}
	succeed(t, v.Stop(t.Context(), true))
	time.Sleep(4 * time.Second)
	succeed(t, syscall.Kill(pid, syscall.SIGCONT))
	waitUntil(t, "the memory is saved", func() bool { return v.files().Has(diskfile.SavedFile) })
}

// After a restart of the agent, a copy can get its turn before the operation that takes over the guest.
func TestFullDiskDuringFirstCopyOfAgent(t *testing.T) {
	need.Root(t)
	storage := t.TempDir()
	succeed(t, unix.Mount("tmpfs", storage, "tmpfs", 0, "size=64k"))
	t.Cleanup(func() { succeed(t, unix.Unmount(storage, unix.MNT_DETACH)) })
	args := bootDisk(t, storage+"/disk", enablesButton, isUp, awaitsButton, writesSector, halts)
	if os.WriteFile(storage+"/filler", make([]byte, 64<<10), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	v := diskVM{newTestVM(t, t.TempDir()), t.TempDir(), t.TempDir()}
	succeed(t, os.Symlink(v.data+"/disk.img", v.path("local/vol-a.img")))
	launch(t, v.dir, args+rootArgs+memoryArgs+dataArgs)
	v.sizes(1, 64<<10)
	kill := v.manageUntilKill()
	v.awaitConsole()
	kill()

	v = v.successor()
	p := v.newProcess(t.Context(), v.qemu())
	v.process.Store(p) // the first step of takeOver, which wakes a waiting Capture
	p.disks.Speed.Store(1)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _, _, _ = v.Capture(t.Context(), []string{v.data}, v.create) })
	time.Sleep(time.Second)
	running.Go(func() { v.takeOver(p) })
	waitUntil(t, "the copy has begun", func() bool { return v.setSpeed(1) == nil })
	succeed(t, v.PressPowerButton(t.Context()))
	waitUntil(t, "the disk is full", func() bool { return v.status() == monitor.IOError })
	succeed(t, os.Remove(storage+"/filler"))
	waitUntil(t, "the guest continues", func() bool { return v.status() == monitor.Running })
}

// A stopped qemu is like one that waits for its storage server. Metrics are read meanwhile.
func TestStopSignalIsSentOnce(t *testing.T) {
	defer func(old time.Duration) { monitor.RequestPatience = old }(monitor.RequestPatience)
	monitor.RequestPatience = 2 * time.Second
	v := newTestVM(t, t.TempDir())
	v.command.exists.Store(true)
	qemu := launch(t, v.dir, qemuargs.Control+bootDisk(t, v.path("disk"), listens, isUp, echoes)+
		" -chardev socket,id=exit,path="+vmspec.ExitPort+asServer+" -serial chardev:exit"+
		" -qmp unix:"+vmspec.QMPMonitor+asServer)
	v.manage()
	v.awaitConsole()
	signals := func() int { data, _ := os.ReadFile(v.path("console")); return bytes.Count(data, []byte("signal TERM")) }
	succeed(t, v.Stop(t.Context(), true))
	waitUntil(t, "the command has the signal", func() bool { return signals() > 0 })
	succeed(t, qemu.Process.Signal(syscall.SIGSTOP))
	time.Sleep(100 * time.Millisecond)
	_, _, _ = v.Inspect(t.Context())
	time.Sleep(2 * monitor.RequestPatience)
	succeed(t, qemu.Process.Signal(syscall.SIGCONT))
	time.Sleep(5 * time.Second)
	if got := signals(); got != 1 {
		t.Errorf("the command has got the signal %d times", got)
	}
}

// The root volume hangs during a suspend. A FUSE file system without a server is like that.
func TestKillDuringSuspendOnHangingStorage(t *testing.T) {
	need.Root(t)
	v := runSuspending(t, t.TempDir(), "")
	fuse, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	succeed(t, err)
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fuse.Fd())
	succeed(t, unix.Mount("hangs", v.claim, "fuse", 0, options))
	defer func() { succeed(t, fuse.Close(), unix.Unmount(v.claim, unix.MNT_DETACH)) }()
	succeed(t, v.Stop(t.Context(), true))
	go func() { _ = v.Kill(t.Context()) }() // a call that hangs must not keep the mount
	waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
}
