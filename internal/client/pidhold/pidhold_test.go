package pidhold

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

const someAllocation = "11111111-2222-3333-4444-555555555555"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func passes(t *testing.T, h *holder, n int) {
	t.Helper()
	for range n {
		must(t, h.pass())
	}
}

func isZombie(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return strings.Contains(string(stat), "(nomad-pid-hold) ")
}

// newAllocations returns a directory with someAllocation.
func newAllocations(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "alloc")
	must(t, os.MkdirAll(filepath.Join(dir, someAllocation), 0o700))
	return dir
}

// executor starts a process with the arguments of an executor. It returns its ID, and a function that ends it.
func executor(t *testing.T, allocations string, attributes *syscall.SysProcAttr) (pid int, end func()) {
	dir, err := os.MkdirTemp("", "pidhold")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	must(t, os.Chmod(dir, 0o755))
	return executorIn(t, dir, allocations, attributes)
}

// executorIn is [executor] with a directory for the script, whose name is the first argument.
func executorIn(t *testing.T, dir, allocations string, attributes *syscall.SysProcAttr) (pid int, end func()) {
	must(t, os.WriteFile(dir+"/executor", []byte("echo; read line"), 0o644))
	cmd := exec.Command("sh", "executor", fmt.Sprintf(`{"LogFile": "%s/%s/t/executor.out"}`, allocations, someAllocation))
	cmd.Dir, cmd.SysProcAttr = dir, attributes
	if attributes != nil && attributes.Chroot != "" {
		cmd.Path, cmd.Dir = "/sh", "/"
	}
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	_, err = out.Read(make([]byte, 1))
	must(t, err)
	end = func() { _, _ = in.Close(), cmd.Wait() }
	t.Cleanup(end)
	return cmd.Process.Pid, end
}

// The IDs of a real task's plugins are held from its end until Nomad deletes the allocation, also by the next agent.
func TestPluginsOfNomad(t *testing.T) {
	need.Root(t)
	allocations := filepath.Join(t.TempDir(), "alloc")
	nomad := nomadtest.Start(t, fmt.Sprintf("client { alloc_dir = %q }", allocations))
	task := api.NewTask("a.b", "raw_exec").SetConfig("command", "sleep").SetConfig("args", []string{"1d"})
	alloc := nomad.Run(t, api.NewServiceJob("j", "j", "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task)))
	h := open(allocations)
	defer func() { h.releaseAll() }()
	passes(t, h, 10)
	pids := []int{h.pids[plugin{alloc.ID, "a.b", "executor"}], h.pids[plugin{alloc.ID, "a.b", "logmon"}]}
	if len(h.pids) != 2 || slices.Contains(pids, 0) || slices.ContainsFunc(pids, isZombie) {
		t.Fatalf("got %v, want the running executor and logmon of task a.b", h.pids)
	}
	_, _, err := nomad.Client.Jobs().Deregister("j", false, nil)
	must(t, err)
	nomadtest.Eventually(t, time.Minute, "the plugins end", func() bool { return !slices.ContainsFunc(pids, inUse) })
	for _, agent := range []string{"first", "next"} {
		passes(t, h, 4)
		for _, pid := range pids {
			must(t, syscall.Kill(pid, syscall.SIGKILL))
			if !isZombie(pid) {
				t.Errorf("the %s agent does not hold %d", agent, pid)
			}
		}
		h.releaseAll()
		h = open(allocations)
	}
	passes(t, h, 4)
	nomadtest.Eventually(t, time.Minute, "Nomad has deleted the allocation", func() bool {
		_ = nomad.Client.Allocations().GC(&api.Allocation{ID: alloc.ID}, nil) // fails until the allocation has finished
		_, err := os.Stat(filepath.Join(allocations, alloc.ID))
		return err != nil
	})
	if passes(t, h, 1); slices.ContainsFunc(pids, isZombie) || len(open(allocations).pids) > 0 {
		t.Errorf("the IDs %v are still held or stored", pids)
	}
}

// Nomad must see that an ID is free, or it waits for the plugin's end forever.
func TestNomadSeesTheEnd(t *testing.T) {
	need.Root(t)
	h := open(newAllocations(t))
	defer h.releaseAll()
	pid, end := executor(t, h.allocations, nil)
	passes(t, h, 50)
	end()
	got := ""
	for range 50 {
		passes(t, h, 1)
		got += map[bool]string{true: "x", false: "."}[isZombie(pid)]
	}
	if want := "..." + strings.Repeat("x", 26) + "..." + strings.Repeat("x", 18); got != want {
		t.Errorf("the passes with a zombie:\ngot  %s\nwant %s", got, want)
	}
}

// A task that restarts all the time has only one zombie.
func TestRestartsReplaceTheID(t *testing.T) {
	need.Root(t)
	h := open(newAllocations(t))
	defer h.releaseAll()
	var pids []int
	for range 3 {
		pid, end := executor(t, h.allocations, nil)
		passes(t, h, 1)
		end()
		passes(t, h, 4)
		pids = append(pids, pid)
	}
	if first := slices.IndexFunc(pids, isZombie); first != 2 {
		t.Errorf("of %v, the first with a zombie has the index %d, want only the last", pids, first)
	}
}

func TestOtherProcessesAreIgnored(t *testing.T) {
	need.Root(t)
	const busybox = "/bin/busybox" // of the package busybox-static
	need.File(t, busybox)
	h := open(newAllocations(t))
	// As in a container, this process has another root directory.
	root := t.TempDir()
	program, err := os.ReadFile(busybox)
	must(t, err)
	must(t, os.WriteFile(root+"/sh", program, 0o755))
	executorIn(t, root, h.allocations, &syscall.SysProcAttr{Chroot: root})
	executor(t, newAllocations(t), nil)
	executor(t, h.allocations, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}})
	if passes(t, h, 1); len(h.pids) > 0 {
		t.Errorf("got %v from a container, another client or another user", h.pids)
	}
}

func TestDamagedFileCountsAsMissing(t *testing.T) {
	allocations := newAllocations(t)
	for _, text := range []string{"", `[{"pid": 5`, `[{"allocation": "` + someAllocation + `", "pid": -1}]`} {
		must(t, os.WriteFile(filepath.Join(filepath.Dir(allocations), fileName), []byte(text), 0o600))
		if pids := slices.Collect(maps.Values(open(allocations).pids)); len(pids) > 0 {
			t.Errorf("%q: got the IDs %v", text, pids)
		}
	}
}

func TestNeeded(t *testing.T) {
	for version, want := range map[string]bool{"1.6.3": true, "1.9.0": true, "": true, "1.9.1": false, "1.10.0": false} {
		if Needed(version) != want {
			t.Errorf("%q: got %t", version, !want)
		}
	}
}
