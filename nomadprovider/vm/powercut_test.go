package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// resumeConsole resumes a console whose position and files of Nomad are in dir.
func resumeConsole(t *testing.T, dir, logs string) *consoleLog {
	t.Helper()
	l := &consoleLog{source: dir + "/out.", state: dir + "/state", begin: func() (string, error) {
		old, _ := filepath.Glob(logs + "/*.log")
		log := fmt.Sprintf("%s/%d.log", logs, len(old))
		succeed(t, os.MkdirAll(logs, 0o755))
		return log, os.WriteFile(log, nil, 0o600)
	}}
	succeed(t, l.resume())
	return l
}

// text returns the console output in the current log.
func (l *consoleLog) text(t *testing.T) (text string) {
	t.Helper()
	data, err := os.ReadFile(l.at.Log)
	succeed(t, err)
	for line := range strings.Lines(stamp.ReplaceAllString(string(data), "")) {
		if line[0] == 'P' {
			line = strings.TrimSuffix(line, "\n")
		}
		text += line[2:]
	}
	return text
}

func TestDamagedPositionCountsAsMissing(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		dir := t.TempDir()
		l := resumeConsole(t, dir, dir)
		succeed(t, os.WriteFile(l.state, []byte(`{"log":"`+l.at.Log+`","runs":true,"file":0,"offset":2}`), 0o600))
		damage(l.state)
		succeed(t, os.WriteFile(l.source+"0", []byte("output\n"), 0o600))
		l = resumeConsole(t, dir, dir)
		if succeed(t, l.start(), l.copy()); l.text(t) != "output\n" {
			t.Errorf("got %q", l.text(t))
		}
	})
}

// The position can be ahead of what is left of Nomad's files, and the log's directory can be gone.
func TestConsoleAfterPowerCut(t *testing.T) {
	dir, cut := powercut.Disk(t)
	logs := t.TempDir()
	l := resumeConsole(t, dir, logs)
	succeed(t, l.start(), os.WriteFile(l.source+"0", []byte("a long line that is lost\n"), 0o600), l.copy(),
		fsync.Path(l.state), os.RemoveAll(logs))
	cut()
	l = resumeConsole(t, dir, logs)
	succeed(t, l.start(), os.WriteFile(l.source+"0", []byte("boot\n"), 0o600), l.copy())
	if l.text(t) != "boot\n" {
		t.Errorf("got %q", l.text(t))
	}
}

func TestConsoleOnFullDisk(t *testing.T) {
	need.Root(t)
	logs := t.TempDir()
	succeed(t, unix.Mount("tmpfs", logs, "tmpfs", 0, "size=48k"))
	defer func() { succeed(t, unix.Unmount(logs, unix.MNT_DETACH)) }()
	l, output := resumeConsole(t, t.TempDir(), logs), ""
	for i := range 100 {
		output += fmt.Sprintf("%0999d\n", i)
	}
	succeed(t, os.WriteFile(l.source+"0", []byte(output), 0o600))
	for range 2 {
		if l.copy() == nil {
			t.Fatal("the disk is not full")
		}
	}
	l = resumeConsole(t, filepath.Dir(l.state), logs) // the agent restarts
	succeed(t, unix.Mount("", logs, "", unix.MS_REMOUNT, "size=1m"), l.copy())
	if got := l.text(t); got != output {
		t.Errorf("the log has %d bytes, want exactly the output of %d", len(got), len(output))
	}
}

// The log of a VM that has ended is complete, so a later reboot adds no notice to it. It stays the newest log
// while the next qemu waits.
func TestEndCompletesLog(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	logs := t.TempDir()
	v.console, v.ended = *resumeConsole(t, t.TempDir(), logs), make(chan struct{}, 1)
	open := func() bool { _, err := os.Lstat(logs + "/.0.open"); return err == nil }
	watched := make(chan error)
	go func() { watched <- v.watch(t.Context()) }()
	t.Cleanup(func() { succeed(t, <-watched) })
	// What a power cut has left of this file must not apply to the new run.
	succeed(t, os.WriteFile(v.path(interruptedFile), nil, 0o600))
	qemu := launch(t, v.dir, "")
	v.manage()
	if waitUntil(t, "the VM runs", func() bool { return v.process.Load() != nil }); !open() {
		t.Error("the log of the running VM is not open")
	}
	succeed(t, qemu.Process.Kill())
	waitUntil(t, "the log is complete", func() bool { return !open() })
	var run podruns.Run
	waitUntil(t, "the end is recorded", func() bool { run, _ = v.record.Dir.Read(v.record.Name); return !run.Running() })
	if run.Last().Interrupted || logfiles.Log(logs+"/0.log").Interrupted() {
		t.Errorf("the run counts as interrupted: %+v", run.Last())
	}
	succeed(t, v.record.Dir.BlockStarts(podruns.Allocation(v.record.Name)))
	launch(t, v.dir, "")
	waitUntil(t, "the next qemu waits", func() bool {
		run, _ = v.record.Dir.Read(v.record.Name)
		return run.Sleeper != ""
	})
	if safefile.Exists(logs + "/1.log") {
		t.Error("a qemu that does not boot has a log")
	}
}

// A VM cannot boot with a damaged copy of any of these files.
func TestFilesOutlastPowerCut(t *testing.T) {
	dir, cut := powercut.Disk(t)
	v := newVM(dir, dir, Record{}, hclog.NewNullLogger())
	disk := &qemuproc.Process{Drives: []qemuproc.Drive{{File: "local/disk"}}}
	succeed(t, os.MkdirAll(v.path("local/.k8s"), 0o755),
		diskfile.MakeOverlay(agentapi.Entry{Disk: v.path("local/disk"), SizeMB: 8}),
		v.files().CheckOverlays(disk), v.SetLimits(vmlimits.Limits{Processes: 2}),
		safefile.WriteJSON(v.path(machineFile), vmspec.Machine{Screen: true}))
	cut()
	var limits vmlimits.Limits
	machine, err := v.machine()
	succeed(t, err, safefile.ReadJSON(v.path("local/.k8s/limits"), &limits))
	if !v.files().Has(diskfile.BackingFile) || limits.Processes != 2 || !machine.Screen {
		t.Errorf("got %+v and %+v", limits, machine)
	}
	succeed(t, v.files().CheckOverlays(disk))
}

func TestDamagedJailIsRepaired(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		v := &VM{dir: t.TempDir()}
		file := v.path(vmspec.Jail + "/etc/resolv.conf")
		succeed(t, makeJail(v.files(), nil))
		want, _ := os.ReadFile(file)
		damage(file)
		succeed(t, makeJail(v.files(), nil))
		if got, _ := os.ReadFile(file); string(got) != string(want) {
			t.Errorf("got %q", got)
		}
	})
}
