package vm

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const asServer, rootArgs, memoryArgs = qemuargs.AsServer, qemuargs.Root, qemuargs.Memory

// The reasons of the events about a saved memory.
const (
	reasonSuspended, reasonFailedSuspend  = "Suspended", "FailedSuspend"
	reasonFailedFlush, reasonFailedResume = "FailedGuestSync", "FailedResume"
)

// A testVM has a real qemu without a guest system, and a claim at [vmspec.State].
type testVM struct {
	*VM
	t      *testing.T
	claim  string
	events chan string
}

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func needProgram(t *testing.T, name, pkg string) {
	t.Helper()
	program := []devcluster.Prerequisite{devcluster.Program(name, pkg)}
	if err := devcluster.Require(t.Context(), program, need.Everything(), os.Stdout); err != nil {
		t.Log(err)
	}
	need.Programs(t, name)
}

func waitUntil(t *testing.T, what string, is func() bool) {
	t.Helper()
	waitAtMost(t, time.Minute, what, is)
}

func waitAtMost(t *testing.T, limit time.Duration, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(limit); !is(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timeout: ", what)
		}
	}
}

func newTestVM(t *testing.T, claim string) *testVM {
	t.Helper()
	v, record := &testVM{t: t, claim: claim, events: make(chan string, 100)}, testRecord(t)
	record.Event = func(e agentapi.Event) { v.events <- e.Reason + ": " + e.Message }
	v.VM = newVM(taskDir(t), t.TempDir(), record, hclog.NewNullLogger())
	v.console = *resumeConsole(t, t.TempDir(), t.TempDir())
	v.locks = claimlock.Dir(t.TempDir())
	succeed(t, os.Symlink(claim, v.path(vmspec.State)))
	return v
}

// launch starts a qemu that waits for the agent.
func launch(t *testing.T, dir, args string) *exec.Cmd {
	t.Helper()
	needProgram(t, "qemu-system-x86_64", "qemu-system-x86")
	socket := filepath.Join(dir, vmspec.Start)
	qemu := exec.CommandContext(t.Context(), "qemu-system-x86_64", strings.Fields("-m 16 -display none -nodefaults "+
		"-chardev socket,id=start,server=on,path="+vmspec.Start+
		" -chardev socket,id=monitor,path="+vmspec.Monitor+asServer+" -monitor chardev:monitor"+
		" -qmp unix:"+testSocket+asServer+args)...)
	qemu.Dir = dir
	succeed(t, os.RemoveAll(socket), qemu.Start())
	t.Cleanup(func() { _ = qemu.Wait() })
	waitUntil(t, "qemu waits", func() bool { return safefile.Exists(socket) })
	return qemu
}

// manage lets the agent start qemu.
func (v *testVM) manage() {
	ctx, cancel := context.WithCancel(v.t.Context())
	ended := make(chan error)
	go func() { ended <- v.manageStarts(ctx) }()
	v.t.Cleanup(func() { cancel(); succeed(v.t, <-ended) })
}

// awaitGuest returns when the guest runs, and the operation that has started it is over.
func (v *testVM) awaitGuest() {
	v.t.Helper()
	waitUntil(v.t, "the guest runs", func() bool {
		var phase machine.Phase
		p := v.process.Load()
		return p != nil && p.Do(v.t.Context(), machine.Routine, func(ctx context.Context) (err error) {
			phase, err = p.Phase(ctx)
			return err
		}) == nil && phase == machine.Running
	})
}

// otherAgent returns the VM as an earlier or a later agent has it.
func (v *testVM) otherAgent() *testVM {
	other := *v
	other.VM = newVM(v.dir, filepath.Dir(v.archive), v.record, v.log)
	other.locks, other.programDir, other.console = v.locks, v.programDir, v.console
	return &other
}

// takeOverNow skips the checks before a start.
func (v *testVM) takeOverNow() {
	var running sync.WaitGroup
	running.Go(func() { v.takeOver(v.newProcess(v.t.Context(), v.qemu())) })
	v.t.Cleanup(running.Wait)
}

func (v *testVM) wantEvent(want string) {
	v.t.Helper()
	waitUntil(v.t, "event "+want, func() bool { return len(v.events) > 0 })
	if got := <-v.events; !strings.Contains(got, want) {
		v.t.Fatalf("got event %q, want %q", got, want)
	}
}

func suspendsIn(claim string) vmspec.Machine {
	return vmspec.Machine{Root: &vmspec.Root{Claim: "a", Dir: claim, SizeMB: 1, Suspend: &vmspec.Suspend{Guest: "a"}}}
}

// writeOverlay writes a qcow2 file, and returns its path.
func writeOverlay(t testing.TB, path, backing, format string) string {
	t.Helper()
	data, err := diskfile.Overlay(mebibyte, backing, format)
	succeed(t, err, os.WriteFile(path, data, 0o600))
	return path
}

// qemu's arguments decide which files are checked, whatever the description says. A qemu that is refused opens nothing.
func TestDrivesAreChecked(t *testing.T) {
	for _, name := range []string{"root.qcow2", "uefi-vars.fd", "disk.img"} {
		t.Run(name, func(t *testing.T) {
			v := newTestVM(t, t.TempDir())
			for _, file := range []string{vmspec.RootDisk, vmspec.FirmwareVars, diskfile.DataDisk} {
				writeOverlay(t, v.path(file), "", "")
			}
			link, outside := filepath.Join(v.claim, name), filepath.Join(t.TempDir(), "outside")
			succeed(t, os.Rename(link, outside), os.Symlink(outside, link),
				os.Symlink(v.claim+"/disk.img", v.path("local/vol-a.img")), v.Prepare(t.Context(), vmspec.Machine{}))
			qemu := launch(t, v.dir, rootArgs+qemuargs.Vars+qemuargs.Claim)
			v.manage()
			v.wantEvent("not a regular file")
			succeed(t, v.Kill(t.Context()))
			if qemu.Wait() == nil || v.files().Has(vmspec.Monitor) {
				t.Error("qemu was started")
			}
		})
	}
}

// The guest never runs with a file that qemu has opened without the check.
func TestOpenedDriveIsChecked(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	disk := writeOverlay(t, v.path(vmspec.RootDisk), "", "")
	launch(t, v.dir, rootArgs)
	conn, err := monitor.Dial(t.Context(), v.path(vmspec.Start))
	succeed(t, err)
	defer conn.Close()
	opened, err := os.Stat(disk)
	waitUntil(t, "qemu has the disk", func() bool { return v.qemu().HasOpen(opened) && v.files().Has(vmspec.Control) })
	v.status()
	succeed(t, err, os.Remove(disk))
	writeOverlay(t, disk, "", "")
	v.takeOverNow()
	v.wantEvent("root.qcow2 was replaced")
}

// A qemu can write the header of its disk. The next one must not follow it as root.
func TestOverlayIsChecked(t *testing.T) {
	needProgram(t, "qemu-img", "qemu-utils")
	v := newTestVM(t, t.TempDir())
	base := writeOverlay(t, v.path("base"), "", "")
	disk := writeOverlay(t, v.path("local/root.qcow2"), base, "raw")
	launch(t, v.dir, " -drive if=none,file=local/root.qcow2")
	succeed(t, v.beforeStart(v.qemu()))
	qemuImg(t, "rebase", "-u", "-b", base, "-F", "raw", disk) // rewrites the header in qemu's own way
	succeed(t, v.beforeStart(v.qemu()))
	for name, change := range map[string]func(){
		"backing file":   func() { writeOverlay(t, disk, v.path("other"), "raw") },
		"backing format": func() { writeOverlay(t, disk, base, "vmdk") },
		"format":         func() { qemuImg(t, "create", "-f", "vmdk", disk, "1M") },
		"data file": func() {
			qemuImg(t, "create", "-f", "qcow2", "-b", base, "-F", "raw", "-o", "data_file="+v.path("data"), disk)
		},
	} {
		change()
		if err := v.beforeStart(v.qemu()); err == nil || !strings.Contains(err.Error(), "header") {
			t.Errorf("another %s: got error %v", name, err)
		}
	}
}

// testSocket is a monitor of each qemu from [launch], which the agent does not use.
const testSocket = "test.sock"

// ask calls f with a connection to [testSocket].
func (v *testVM) ask(f func(ctx context.Context, q monitor.Monitor) error) error {
	waitUntil(v.t, "qemu listens", func() bool { return v.files().Has(testSocket) })
	ctx, cancel := context.WithCancel(v.t.Context())
	defer cancel()
	return f(ctx, monitor.New(ctx, v.path(testSocket)))
}

func (v *testVM) status() (status monitor.Status) {
	v.t.Helper()
	succeed(v.t, v.ask(func(ctx context.Context, q monitor.Monitor) (err error) {
		status, err = q.Status(ctx)
		return err
	}))
	return status
}
