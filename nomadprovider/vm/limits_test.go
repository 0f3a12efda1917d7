package vm

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// fewProcesses is less than qemu needs, so the VM gets more.
var fewProcesses = vmlimits.Limits{
	Processes: 32, Resources: runtimespec.Resources{CPULimit: 700, CPUShares: 1024, Class: runtimespec.BestEffort},
}

// The limits of an emulated VM with 16 MiB and one CPU.
var (
	onlyMemory = cgroupof.Limits{MilliCPU: -1, MemoryMB: 1496, Processes: -1}
	allLimits  = cgroupof.Limits{MilliCPU: 700, MemoryMB: 1496, Processes: 129}
)

// newLimitedVM returns a VM whose cgroup is below a parent of its own.
func newLimitedVM(t *testing.T) *testVM {
	t.Helper()
	need.Root(t)
	v := newTestVM(t, t.TempDir())
	c := &podcgroup.VM{Allocation: rand.Text(), Parent: "nktest" + rand.Text(), Dir: t.TempDir()}
	v.record.Cgroup, v.limits.Cgroup = c, c
	t.Cleanup(func() { // it runs after the end of qemu
		v.limits.Remove(context.Background())
		for _, pattern := range []string{"*/" + c.Parent + "/*.c", "*/" + c.Parent, c.Parent + "/*.c", c.Parent} {
			dirs, _ := filepath.Glob("/sys/fs/cgroup/" + pattern) // the pattern is valid
			for _, dir := range dirs {
				succeed(t, os.Remove(dir))
			}
		}
	})
	return v
}

func (v *testVM) wantLimits(pid int, want cgroupof.Limits) {
	v.t.Helper()
	if got := cgroupof.Process(v.t, pid).Limits(v.t); got != want {
		v.t.Errorf("got limits %+v, want %+v", got, want)
	}
}

func (v *testVM) awaitStart() {
	v.t.Helper()
	waitUntil(v.t, "qemu runs", func() bool { return v.process.Load() != nil })
}

func (v *testVM) awaitEnd() podruns.End {
	v.t.Helper()
	var run podruns.Run
	waitUntil(v.t, "the end is recorded", func() bool {
		run, _ = v.record.Dir.Read(v.record.Name) // after an error, it has no end
		return run.Last() != nil
	})
	return *run.Last()
}

// Without limits from nomad-kubelet, a VM starts with that of its memory. It gets the others when they arrive, and
// keeps them. The cgroup goes with qemu.
func TestLimitsArriveLate(t *testing.T) {
	v := newLimitedVM(t)
	qemu := launch(t, v.dir, "").Process
	v.manage()
	v.awaitStart()
	v.wantLimits(qemu.Pid, onlyMemory)
	succeed(t, v.SetLimits(vmlimits.Limits{}), v.SetLimits(fewProcesses), v.SetLimits(vmlimits.Limits{Processes: 999}))
	v.wantLimits(qemu.Pid, allLimits)
	cgroup := cgroupof.Process(t, qemu.Pid)
	succeed(t, qemu.Kill())
	if v.awaitEnd().OOMKilled {
		t.Error("a plain kill counts as an OOM kill")
	}
	waitUntil(t, "the cgroup is gone", func() bool { return len(cgroup.Left()) == 0 })
}

// A qemu that an earlier release has started stays as it is. The next one has the limits.
func TestLimitsAtNextStart(t *testing.T) {
	v := newLimitedVM(t)
	earlier := v.otherAgent()
	earlier.limits.Cgroup = nil
	qemu := launch(t, v.dir, rootArgs).Process
	before := cgroupof.Process(t, qemu.Pid)
	succeed(t, earlier.Prepare(t.Context(), suspendsIn(v.claim)))
	ctx, upgrade := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- earlier.manageStarts(ctx) }()
	earlier.awaitGuest()
	upgrade()
	succeed(t, <-ended)

	v.manage()
	v.awaitGuest()
	succeed(t, v.SetLimits(fewProcesses))
	if got := cgroupof.Process(t, qemu.Pid); !maps.Equal(got, before) {
		t.Errorf("the running qemu has moved from %v to %v", before, got)
	}
	succeed(t, qemu.Kill())
	v.awaitEnd()
	run, err := v.record.Dir.Read(v.record.Name)
	run.Next = run.Ended // no back-off
	succeed(t, err, v.record.Dir.Write(v.record.Name, run))
	qemu = launch(t, v.dir, rootArgs).Process
	v.awaitGuest()
	v.wantLimits(qemu.Pid, allLimits)
	if score, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", qemu.Pid)); string(score) != "1000\n" {
		t.Errorf("got OOM score %q and error %v, want that of a BestEffort container", score, err)
	}
}

// In a cgroup that Nomad has made for the task, qemu gets its limits there. swtpm joins it, and Nomad removes it.
func TestLimitsInCgroupOfNomad(t *testing.T) {
	v := newLimitedVM(t)
	needProgram(t, "swtpm", "swtpm")
	m := suspendsIn(v.claim)
	m.TPMUser = 1879048193
	qemu := launch(t, v.dir, rootArgs+" -chardev socket,id=a,path=tpm.sock -tpmdev emulator,id=b,chardev=a").Process
	task := cgroupof.Cgroup{}
	for _, controller := range []string{"cpu", "memory", "pids"} {
		hierarchy, _ := filepath.EvalSymlinks("/sys/fs/cgroup/" + controller)
		if cgroupof.V2() {
			hierarchy = "/sys/fs/cgroup"
		}
		dir := filepath.Join(hierarchy, v.record.Cgroup.Parent, v.record.Cgroup.Allocation+".c")
		succeed(t, os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, qemu.Pid), 0))
		task[controller] = dir
	}
	succeed(t, v.Prepare(t.Context(), m), v.SetLimits(fewProcesses))
	v.manage()
	v.awaitGuest()
	if got := cgroupof.Process(t, qemu.Pid); !maps.Equal(got, task) {
		t.Errorf("qemu has moved from %v to %v", task, got)
	}
	v.wantLimits(qemu.Pid, allLimits)
	processes := func(dir string) int {
		pids, err := os.ReadFile(dir + "/cgroup.procs")
		succeed(t, err)
		return len(strings.Fields(string(pids)))
	}
	for _, dir := range task {
		if n := processes(dir); n != 2 {
			t.Errorf("%s has %d processes, want qemu and swtpm", dir, n)
		}
	}
	succeed(t, qemu.Kill())
	v.awaitEnd()
	waitUntil(t, "both have ended", func() bool { return processes(task["cpu"]) == 0 })
	v.limits.Remove(t.Context())
	if left := task.Left(); len(left) != len(task) {
		t.Errorf("only %v is left of Nomad's cgroup", left)
	}
}

// The agent records an OOM kill, also one that it has missed.
func TestOOMKill(t *testing.T) {
	for _, missed := range []bool{false, true} {
		v := newLimitedVM(t)
		qemu := launch(t, v.dir, qemuargs.Control).Process
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- v.manageStarts(ctx) }()
		v.awaitStart()
		v.status()
		cgroup := cgroupof.Process(t, qemu.Pid)
		succeed(t, cgroup.Squeeze(64))
		if missed {
			stop()
			succeed(t, <-ended)
		}
		err := monitor.New(t.Context(), v.path(testSocket)).Run(t.Context(), "object-add", map[string]any{
			"qom-type": "memory-backend-ram", "id": "leak", "size": 256 << 20, "prealloc": true,
		}, nil)
		if !monitor.Disconnected(err) {
			t.Fatalf("got error %v, want the end of qemu", err)
		}
		if missed {
			waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
			v.manage()
		}
		if end := v.awaitEnd(); !end.OOMKilled {
			t.Errorf("missed is %v: got %+v, want an OOM kill", missed, end)
		}
		waitUntil(t, "the cgroup is gone", func() bool { return len(cgroup.Left()) == 0 })
		stop()
	}
}

// qemu has no CPU limit only while its guest stands still. The guest gets it back after a failed save, and from the
// next agent if one has ended right before a save.
func TestLimitsAroundSave(t *testing.T) {
	v := newLimitedVM(t)
	pid := launch(t, v.dir, rootArgs+memoryArgs).Process.Pid
	v.VM.events = func(e agentapi.Event) {
		if e.Reason == reasonFailedSuspend { // the guest still stands
			v.wantLimits(pid, cgroupof.Limits{MilliCPU: -1, MemoryMB: 1496 + 16, Processes: 129})
			v.record.Event(e)
		}
	}
	succeed(t, v.Prepare(t.Context(), suspendsIn(v.claim)), v.SetLimits(fewProcesses), v.beforeStart(v.qemu()))
	v.wantLimits(pid, cgroupof.Limits{MilliCPU: -1, MemoryMB: 1496, Processes: 129})
	v.manage()
	v.awaitGuest()
	v.wantLimits(pid, allLimits)

	p := v.process.Load()
	succeed(t, v.limits.Enter(p.Process, machine.Saving), v.runGuest(p))
	v.wantLimits(pid, allLimits)

	succeed(t, os.Remove(v.path(vmspec.MemoryDisk)), v.Stop(t.Context(), true))
	v.wantEvent(reasonFailedSuspend)
	v.awaitGuest()
	v.wantLimits(pid, allLimits)
}

// A qemu that gets no CPU time still has statistics, also when the queue of its socket is full.
func TestInspectThrottledQemu(t *testing.T) {
	v := runSuspending(t, t.TempDir(), "")
	want := v.process.Load().PID
	succeed(t, syscall.Kill(want, syscall.SIGSTOP))
	for range 5 {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		if pid, _, err := v.Inspect(ctx); pid != want {
			t.Errorf("got process %d and error %v, want %d", pid, err, want)
		}
		cancel()
	}
}
