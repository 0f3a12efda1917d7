package vm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// dataArgs add the disk of a mounted claim, and give both disks a device.
const dataArgs = qemuargs.Claim +
	",id=vol-a -device virtio-blk-pci,drive=vol-a,serial=a -device virtio-blk-pci,drive=root"

// A diskVM has a root volume, and a mounted claim in the directory data.
type diskVM struct {
	*testVM
	data    string
	scratch string
}

// sizes sends the capacities of the claims.
func (v diskVM) sizes(rootMB, dataMB int64) {
	v.t.Helper()
	m := suspendsIn(v.claim)
	m.Root.SizeMB = rootMB
	succeed(v.t, v.Prepare(v.t.Context(), m),
		v.MakeClaimDisk(agentapi.Entry{Disk: v.data + "/disk.img", Raw: true, Persistent: "a", SizeMB: dataMB}))
	v.Changed()
}

func newDiskVM(t *testing.T, root, data string, rootMB, dataMB int64) diskVM {
	t.Helper()
	v := diskVM{newTestVM(t, root), data, t.TempDir()}
	succeed(t, os.Symlink(data+"/disk.img", v.path("local/vol-a.img")))
	launch(t, v.dir, rootArgs+memoryArgs+dataArgs)
	v.sizes(rootMB, dataMB)
	return v
}

func runDiskVM(t *testing.T, rootMB, dataMB int64) diskVM {
	t.Helper()
	v := newDiskVM(t, t.TempDir(), t.TempDir(), rootMB, dataMB)
	v.manage()
	v.awaitGuest()
	return v
}

// write fills a part of a drive as the guest would.
func (v diskVM) write(drive string, value byte, offset, length int64) error {
	return monitor.Text(v.path(vmspec.Monitor)).Send(v.t.Context(),
		fmt.Sprintf(`qemu-io %s "write -P %d %d %d"`, drive, value, offset, length))
}

func (v diskVM) create() (*os.File, error) {
	f, err := os.CreateTemp(v.scratch, "")
	if err == nil {
		v.t.Cleanup(func() { f.Close() })
	}
	return f, err
}

// export returns a directory with the copy of each claim.
func (v diskVM) export() (root, data string) {
	v.t.Helper()
	volumes := []string{v.claim, v.data}
	overlays, moment, err := v.Capture(v.t.Context(), volumes, v.create)
	if succeed(v.t, err); moment.Unfrozen == "" {
		v.t.Error("a guest without a system counts as frozen")
	}
	for i, dir := range volumes {
		var archive bytes.Buffer
		_, err := volumetar.PackOverlaid(v.t.Context(), &archive, dir, overlays[i])
		succeed(v.t, err)
		volumes[i] = v.t.TempDir()
		_, err = volumetar.Unpack(v.t.Context(), &archive, volumes[i], volumetar.Options{})
		succeed(v.t, err)
	}
	return volumes[0], volumes[1]
}

// leftovers returns the jobs, targets and files of copies that qemu has.
func (v diskVM) leftovers() (all []string) {
	v.t.Helper()
	succeed(v.t, v.ask(func(ctx context.Context, q monitor.Monitor) error {
		var nodes []struct{ Drv string }
		jobs, err := q.Copies(ctx)
		err = errors.Join(err, q.Run(ctx, "query-named-block-nodes", nil, &nodes))
		for _, job := range jobs {
			all = append(all, job.ID)
		}
		for _, node := range nodes {
			if !slices.Contains([]string{"raw", "qcow2", "file"}, node.Drv) {
				all = append(all, node.Drv)
			}
		}
		return err
	}))
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", v.qemu().PID)) // the pattern is valid
	for _, file := range files {
		if target, _ := os.Readlink(file); strings.HasPrefix(target, v.scratch) {
			all = append(all, target)
		}
	}
	return all
}

func byteAt(t *testing.T, file string, offset int64) byte {
	t.Helper()
	f, err := os.Open(file)
	succeed(t, err)
	defer f.Close()
	var b [1]byte
	_, err = f.ReadAt(b[:], offset)
	succeed(t, err)
	return b[0]
}

// A writer counts on both disks in turn. qemu reaches the end of the larger one much later.
func TestCaptureIsOneMoment(t *testing.T) {
	const end = 2<<30 - 512
	v := runDiskVM(t, 4, 2<<10)
	succeed(t, os.Mkdir(v.path(vmspec.TPMState), 0o700), os.WriteFile(v.data+"/other", []byte("other"), 0o600),
		os.WriteFile(v.path(vmspec.TPMState+"/state"), []byte("tpm"), 0o600),
		os.WriteFile(v.path(vmspec.FirmwareVars), []byte("vars"), 0o600),
		v.write("vol-a", 200, diskfile.ClusterSize-512, 3*mebibyte))
	ctx, stop := context.WithCancel(t.Context())
	written := make(chan error)
	go func() {
		var err error
		for n := byte(1); err == nil && ctx.Err() == nil; n++ {
			err = errors.Join(v.write("root", n, 0, 512), v.write("vol-a", n, end, 512))
		}
		written <- err
	}()
	waitUntil(t, "the writer counts", func() bool { return byteAt(t, v.data+"/disk.img", end) > 0 })
	root, data := v.export()
	stop()
	if succeed(t, <-written); v.process.Load().disks.Copied.Load() == 0 {
		t.Error("the copy counts as stalled")
	}

	qemuImg(t, "check", root+"/root.qcow2")
	qemuImg(t, "convert", "-f", "qcow2", root+"/root.qcow2", v.scratch+"/root.img")
	if first, second := byteAt(t, v.scratch+"/root.img", 0), byteAt(t, data+"/disk.img", end); first-second > 1 {
		t.Errorf("the root disk has the count %d, and the other one %d", first, second)
	}
	for offset, want := range map[int64]byte{0: 0, diskfile.ClusterSize - 512: 200, 3 * mebibyte: 200, 4 * mebibyte: 0} {
		if got := byteAt(t, data+"/disk.img", offset); got != want {
			t.Errorf("byte %d is %d, want %d", offset, got, want)
		}
	}
	var disk syscall.Stat_t
	if succeed(t, syscall.Stat(data+"/disk.img", &disk)); disk.Size != 2<<30 || disk.Blocks*512 > 4*mebibyte {
		t.Errorf("the disk has %d bytes, in %d blocks", disk.Size, disk.Blocks)
	}
	for file, want := range map[string]string{
		root + "/tpm/state": "tpm", root + "/uefi-vars.fd": "vars", data + "/other": "other",
	} {
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Errorf("%s has %q, want %q", file, got, want)
		}
	}
	if left := v.leftovers(); len(left) > 0 || safefile.Exists(root+"/memory.qcow2") {
		t.Errorf("qemu still has %q, or the copy has the memory", left)
	}

	// The copy boots, and the original can still be suspended.
	copied := newDiskVM(t, root, data, 4, 2<<10)
	copied.manage()
	copied.awaitGuest()
	v.suspendNow()
}

func (v diskVM) suspendNow() {
	v.t.Helper()
	succeed(v.t, v.Stop(v.t.Context(), true))
	waitUntil(v.t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
	succeed(v.t, safefile.Check(v.path(diskfile.SavedFile)))
}

// setSpeed holds the first job up with 1, and lets it go with 0.
func (v diskVM) setSpeed(speed int) error {
	return v.ask(func(ctx context.Context, q monitor.Monitor) error {
		return q.Run(ctx, "block-job-set-speed", map[string]any{"device": "copy-0", "speed": speed}, nil)
	})
}

// beginCapture returns when a copy of the mounted claim hardly moves.
func (v diskVM) beginCapture(ctx context.Context) <-chan error {
	v.t.Helper()
	result, speed := make(chan error, 1), &v.process.Load().disks.Speed
	speed.Store(1)
	defer speed.Store(0)
	go func() { _, _, err := v.Capture(ctx, []string{v.data}, v.create); result <- err }()
	waitUntil(v.t, "the copy has begun", func() bool { return v.setSpeed(1) == nil })
	return result
}

func TestCaptureOnFullDisk(t *testing.T) {
	need.Root(t)
	const last = 4<<30 - 8*mebibyte
	v := runDiskVM(t, 1, 4<<10)
	succeed(t, v.write("vol-a", 1, last, 8*mebibyte), syscall.Mount("tmpfs", v.scratch, "tmpfs", 0, "size=4m"))
	defer syscall.Unmount(v.scratch, syscall.MNT_DETACH)
	result := v.beginCapture(t.Context())
	succeed(t, v.write("vol-a", 2, last, 8*mebibyte), v.setSpeed(0))
	if err := <-result; !strings.Contains(fmt.Sprint(err), "could not write all") {
		t.Errorf("got %v, want the gap", err)
	}
	if got, left := byteAt(t, v.data+"/disk.img", 4<<30-1), v.leftovers(); got != 2 || len(left) > 0 {
		t.Errorf("the guest's write has left %d, and qemu has %q", got, left)
	}
}

func TestCaptureIsInterrupted(t *testing.T) {
	const large = 64 << 10
	v := runDiskVM(t, 1, large)
	ctx, cancel := context.WithCancel(t.Context())
	result := v.beginCapture(ctx)

	// A second copy and a growth wait.
	second := make(chan error, 1)
	go func() { _, _, err := v.Capture(t.Context(), []string{v.claim}, v.create); second <- err }()
	v.sizes(2, large)
	if v.Lacks(v.claim, 2*mebibyte) == "" || len(second) > 0 {
		t.Error("the copy has not held up the others")
	}
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	succeed(t, <-second)
	waitUntil(t, "the root disk grows", func() bool { return v.Lacks(v.claim, 2*mebibyte) == "" })
	if left := v.leftovers(); len(left) > 0 {
		t.Errorf("qemu still has %q", left)
	}

	result = v.beginCapture(t.Context())
	v.suspendNow()
	if err := <-result; !errors.Is(err, machine.ErrSuspended) {
		t.Errorf("got %v", err)
	}
}

// successor returns the VM as the next agent has it.
func (v diskVM) successor() diskVM {
	return diskVM{v.otherAgent(), v.data, v.scratch}
}

// manageUntilKill is [testVM.manage] for an agent that ends before qemu.
func (v diskVM) manageUntilKill() (kill func()) {
	ctx, cancel := context.WithCancel(v.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- v.manageStarts(ctx) }()
	v.awaitGuest()
	return func() { cancel(); succeed(v.t, <-ended) }
}

func TestNextAgentDropsCopy(t *testing.T) {
	v := newDiskVM(t, t.TempDir(), t.TempDir(), 1, 64<<10)
	kill := v.manageUntilKill()
	result := v.beginCapture(t.Context())
	kill()
	<-result
	if jobs := v.leftovers(); !slices.Contains(jobs, "copy-0") {
		t.Fatalf("the agent has left the jobs %v, so the test shows nothing", jobs)
	}
	v = v.successor()
	v.manage()
	v.awaitGuest()
	waitUntil(t, "qemu has nothing of the copy", func() bool { return len(v.leftovers()) == 0 })
}

// The suspend comes before the next agent has tidied up.
func TestNextAgentDropsCopyBeforeSave(t *testing.T) {
	v := newDiskVM(t, t.TempDir(), t.TempDir(), 1, 64<<10)
	kill := v.manageUntilKill()
	result := v.beginCapture(t.Context())
	kill()
	<-result
	v = v.successor()
	qemu, err := v.findQemu()
	succeed(t, err)
	left := make(chan []string, 2)
	v.VM.events = func(agentapi.Event) { left <- v.leftovers() } // the first is about the sync before the save
	v.process.Store(v.newProcess(t.Context(), qemu))
	if len(v.leftovers()) == 0 {
		t.Fatal("the agent has left nothing, so the test shows nothing")
	}
	v.suspendNow()
	if len(<-left) > 0 {
		t.Error("the copy has run during the save")
	}
}

// pretendDisk gives a VM without a qemu the arguments for a disk in the directory of a volume.
func pretendDisk(t *testing.T) (v *testVM, volume string) {
	t.Helper()
	v, volume = newTestVM(t, t.TempDir()), t.TempDir()
	qemu := qemuproc.Parse([]string{"qemu", "-drive", "driver=raw,id=vol-a,file.filename=" + volume + "/disk.img"})
	qemu.PID, qemu.Control = os.Getpid(), true
	succeed(t, os.WriteFile(volume+"/disk.img", nil, 0o600))
	v.lastQemu.Store(qemu)
	p := v.newProcess(t.Context(), qemu)
	close(p.started)
	v.process.Store(p)
	return v, volume
}

// A guest that has taken over its qemu can change the arguments that the next agent reads.
func TestQemuClaimsAnotherVolume(t *testing.T) {
	v, volume := pretendDisk(t)
	if v.Writes(volume) {
		t.Error("the VM would be asked for the copy of a disk that it has not opened")
	}
	disk, err := os.Open(volume + "/disk.img")
	succeed(t, err)
	defer disk.Close()
	if !v.Writes(volume) {
		t.Error("the VM does not write to its disk")
	}
}

// A clone has a slot that all namespaces share, and nobody cancels it.
func TestCaptureStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const moving = time.Hour
		v, volume := pretendDisk(t)
		work, begin := v.process.Load().disks, time.Now()
		v.process.Load().Begin(t.Context(), machine.Routine, func(ctx context.Context) error { <-ctx.Done(); return nil })
		synctest.Wait()
		go func() {
			for time.Since(begin) < moving && timeutil.Sleep(t.Context(), time.Minute) {
				work.Copied.Add(1)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 2*moving)
		defer cancel()
		if _, _, err := v.Capture(ctx, []string{volume}, nil); err == nil || ctx.Err() != nil || time.Since(begin) < moving {
			t.Errorf("got %v after %s", err, time.Since(begin))
		}
	})
}

// The file of a copy may be the reason why a full disk has paused the guest.
func TestPausedQemuGivesUpCopy(t *testing.T) {
	v := runDiskVM(t, 1, 64<<10)
	ctx, cancel := context.WithCancel(t.Context())
	result := v.beginCapture(ctx)
	succeed(t, monitor.Text(v.path(vmspec.Monitor)).Send(t.Context(), "stop"))
	cancel()
	<-result
	if left := v.leftovers(); len(left) > 0 {
		t.Errorf("qemu still has %q", left)
	}
}
