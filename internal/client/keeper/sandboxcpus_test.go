package keeper

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestCPUsFor(t *testing.T) {
	for limit, want := range map[int64]int{0: 0, 10: 2, 2000: 2, 2001: 3, 8000: 8} {
		if got := cpusFor(limit); got != want {
			t.Errorf("got %d CPUs for %dm, want %d", got, limit, want)
		}
	}
}

// gVisor shows fewer CPUs than the machine has, and still runs on all of them.
func TestGVisorCountsCPUs(t *testing.T) {
	const runsc = "../../../bin/runsc"
	need.Root(t)
	need.File(t, runsc)
	need.Programs(t, "unshare", "busybox")
	if runtime.NumCPU() < 2 {
		t.Skip("the machine has one core")
	}
	if os.Getpid() != 1 { // gVisor ends with this namespace
		cmd := exec.Command("unshare", "--pid", "--fork", "--mount-proc", os.Args[0], "-test.run=^"+t.Name()+"$")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	busybox, err := exec.LookPath("busybox")
	must(err)
	dir := t.TempDir()
	must(os.Mkdir(dir+"/root", 0o755))
	must(writeJSON(dir+"/config.json", specs.Spec{
		Version: specs.Version, Root: &specs.Root{Path: dir + "/root"}, Linux: &specs.Linux{},
		Process: &specs.Process{Args: []string{"/busybox", "sleep", "600"}, Cwd: "/", Capabilities: &specs.LinuxCapabilities{}},
		Mounts:  []specs.Mount{{Destination: "/busybox", Type: "bind", Source: busybox, Options: []string{"bind", "ro"}}},
	}))
	call := func(args ...string) *exec.Cmd {
		return exec.Command(runsc, append([]string{"--root", dir + "/state", "--overlay2=none", "--ignore-cgroups",
			"--network=none"}, args...)...)
	}
	cores := func(thread string) string {
		status, _ := os.ReadFile(thread + "/status") // empty if the thread has ended
		_, rest, _ := strings.Cut(string(status), "Cpus_allowed_list:")
		list, _, _ := strings.Cut(rest, "\n")
		return list
	}
	all := cores("/proc/self")
	must(createWithCPUs(call("create", "--bundle", dir, "c"), 1))
	must(call("start", "c").Run())
	if out, err := call("exec", "c", "/busybox", "nproc").CombinedOutput(); string(out) != "1\n" {
		t.Errorf("nproc has printed %q, want 1 (error: %v)", out, err)
	}
	threads, err := filepath.Glob("/proc/[0-9]*/task/*")
	must(err)
	for _, thread := range threads {
		if got := cores(thread); got != "" && got != all {
			t.Errorf("%s has the cores %s, want %s", thread, got, all)
		}
	}
}
