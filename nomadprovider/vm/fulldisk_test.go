package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// A VM crashes while the disk of the logs is full, and restarts.
func TestRestartOnFullDisk(t *testing.T) {
	l := resumeConsole(t, t.TempDir(), t.TempDir())
	succeed(t, l.start(), os.WriteFile(l.source+"0", []byte("boot\n"), 0o600), l.copy())
	first := *l
	log := first.at.Log
	succeed(t, os.Rename(log, log+".aside"), os.Symlink("/dev/full", log),
		os.WriteFile(l.source+"0", []byte("boot\nkernel panic\n"), 0o600))
	if l.start() == nil {
		t.Fatal("the disk is not full")
	}
	succeed(t, os.WriteFile(l.source+"0", []byte("boot\nkernel panic\nsecond boot\n"), 0o600))
	l = resumeConsole(t, filepath.Dir(l.state), filepath.Dir(log)) // the agent restarts
	succeed(t, os.Rename(log+".aside", log), l.copy())
	if got := first.text(t); got != "boot\nkernel panic\n" || l.text(t) != "second boot\n" {
		t.Errorf("the log of the first run is %q, and that of the second is %q", got, l.text(t))
	}
	if _, err := os.Lstat(filepath.Dir(log) + "/.0.open"); err == nil {
		t.Error("the log of the first run is not complete")
	}
}

// Nomad's files are on the full disk, too, so its logmon cannot write them. It then closes the task's output.
func TestConsoleOnFullDiskOfNomad(t *testing.T) {
	need.Root(t)
	disk, fifo := t.TempDir(), filepath.Join(t.TempDir(), "console")
	succeed(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"), unix.Mkfifo(fifo, 0o666))
	t.Cleanup(func() { succeed(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	guest, err := os.OpenFile(fifo, os.O_RDWR, 0)
	succeed(t, err)
	defer guest.Close()
	nomad := nomadtest.Start(t, fmt.Sprintf("client {\nalloc_dir = %q\n}", disk+"/alloc"))
	task := api.NewTask("vm", "raw_exec").SetConfig("command", "cat").SetConfig("args", []string{fifo})
	task.LogConfig = &api.LogConfig{MaxFiles: new(2), MaxFileSizeMB: new(1)}
	group := api.NewTaskGroup("g", 1).AddTask(task)
	group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new(10)}
	alloc := nomad.Run(t, api.NewServiceJob("j", "j", "global", 50).AddTaskGroup(group))
	l := resumeConsole(t, t.TempDir(), disk+"/logs")
	l.source = filepath.Join(disk, "alloc", alloc.ID, "alloc/logs/vm.stdout.")
	var want string
	say := func(text string) {
		want += text
		_, err := guest.WriteString(text)
		succeed(t, err)
	}
	say("before\n")
	nomadtest.Eventually(t, 30*time.Second, "the log has the first line", func() bool {
		return l.copy() == nil && l.text(t) == want
	})
	if os.WriteFile(disk+"/filler", make([]byte, 32<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	for i := range 20 {
		say(fmt.Sprintf("%0999d\n", i))
	}
	nomadtest.Eventually(t, 30*time.Second, "the agent has seen the full disk", func() bool {
		return l.copy() != nil && l.at.Gap.Due
	})
	succeed(t, os.Remove(disk+"/filler"))
	succeed(t, l.copy(), l.copy())
	kept, _, found := strings.Cut(l.text(t), "\n"+string(lognotice.DiskFull)+"\n")
	if !found || !strings.HasPrefix(want, kept) || strings.Count(l.text(t), string(lognotice.DiskFull)) != 1 {
		t.Errorf("the log has %d of %d bytes, and not one notice after them", len(kept), len(want))
	}
}
