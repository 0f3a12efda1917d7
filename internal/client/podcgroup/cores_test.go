package podcgroup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/utils/cpuset"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// scratch returns the name of a cgroup that is removed after the test, in all hierarchies.
func scratch(t *testing.T) string {
	need.Root(t)
	name := "/cgrouptest" + strings.ToLower(rand.Text())
	t.Cleanup(func() {
		dirs, _ := filepath.Glob(memcgroup.Root + "/*" + name) // the pattern is valid
		for _, dir := range append(dirs, memcgroup.Root+name) {
			must(t, removeTree(dir))
		}
	})
	return name
}

func sleeper(t *testing.T) int {
	cmd := exec.Command("sleep", "600")
	must(t, cmd.Start())
	t.Cleanup(func() { _ = errors.Join(cmd.Process.Kill(), cmd.Wait()) }) // Wait reports the signal
	return cmd.Process.Pid
}

// newCpuset creates a cgroup as runc and Nomad do.
func newCpuset(t *testing.T, name string) (dir string) {
	if unified() {
		must(t, errors.Join(os.MkdirAll(memcgroup.Root+name, 0o755), enable(name, "cpuset")))
		return memcgroup.Root + name
	}
	dir = memcgroup.Root + "/cpuset" + name
	if _, err := os.Stat(dir); err != nil {
		parent := newCpuset(t, filepath.Dir(name))
		must(t, os.Mkdir(dir, 0o755))
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			text, err := os.ReadFile(filepath.Join(parent, file))
			must(t, errors.Join(err, put(dir, file, string(text))))
		}
	}
	return dir
}

// Containers and VMs follow the shared cores in both directions. TestReservedCores has the real Nomad.
func TestCoresFollow(t *testing.T) {
	parent, cores := scratch(t), Cores(filepath.Join(t.TempDir(), "cores"))
	nomads := newCpuset(t, parent+"/shared")
	all := effective(nomads)
	if all.Size() < 2 {
		t.Skip("the machine has one core")
	}
	first, last := cpuset.New(all.List()[0]), cpuset.New(all.List()[all.Size()-1])
	must(t, put(nomads, "cpuset.cpus", last))
	candidates := []string{parent + "/missing", strings.TrimPrefix(nomads, memcgroup.Root)}
	must(t, cores.Find(candidates))

	container := func(id string, assigned cpuset.CPUSet) int {
		pid, dir := sleeper(t), newCpuset(t, parent+"/pod/"+id)
		if !assigned.IsEmpty() {
			must(t, put(dir, "cpuset.cpus", assigned))
		}
		must(t, errors.Join(put(dir, "cgroup.procs", pid), cores.ConfineContainer(id, pid, assigned.String())))
		return pid
	}
	pinned, qemu := container("pinned", first), sleeper(t)
	followers := []int{container("plain", cpuset.New()), container("preset", all), qemu}
	must(t, VM{Allocation: "a1", Parent: parent, Dir: t.TempDir(), Cores: cores}.Join(qemu))
	check := func(want cpuset.CPUSet, pids ...int) (err error) {
		for _, pid := range pids {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // an error is a mismatch
			if !strings.Contains(string(status), fmt.Sprintf("Cpus_allowed_list:\t%s\n", want)) {
				err = errors.Join(err, fmt.Errorf("the process in %s lacks the cores %s", cpusetOf(pid), want))
			}
		}
		return err
	}
	must(t, check(last, followers...))

	gone := newCpuset(t, parent+"/pod/gone")
	must(t, errors.Join(cores.add("gone", gone), os.Remove(gone)))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { cores.Follow(ctx, candidates, func(err error) { t.Error(err) }); close(ended) }()
	defer func() { cancel(); <-ended }()
	for _, want := range []cpuset.CPUSet{first, all} {
		must(t, put(nomads, "cpuset.cpus", want))
		for end := time.Now().Add(time.Minute); check(want, followers...) != nil && time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
		}
		must(t, errors.Join(check(want, followers...), check(first, pinned)))
	}
	if _, err := os.Lstat(cores.path("gone")); err == nil {
		t.Error("the link to a removed cgroup is left")
	}
}

// With Nomad 1.6 and cgroup v2, the shared cpuset is the agent's own cgroup, which ends with the agent's allocation. A
// container that restarts between two agents must follow the cores of the next one.
func TestContainerBetweenTwoAgents(t *testing.T) {
	parent, cores := scratch(t), Cores(filepath.Join(t.TempDir(), "cores"))
	find := func(dir string) { must(t, cores.Find([]string{strings.TrimPrefix(dir, memcgroup.Root)})) }
	old := newCpuset(t, parent+"/old.agent.scope")
	all := effective(old)
	if all.Size() < 2 {
		t.Skip("the machine has one core")
	}
	find(old)
	must(t, os.Remove(old))

	pid, dir := sleeper(t), newCpuset(t, parent+"/pod/container")
	must(t, put(dir, "cgroup.procs", pid))
	must(t, cores.ConfineContainer("container", pid, ""))

	next, shared := newCpuset(t, parent+"/next.agent.scope"), cpuset.New(all.List()[0])
	must(t, put(next, "cpuset.cpus", shared))
	find(next)
	must(t, cores.copyAll(cores.shared()))
	if got := effective(dir); !got.Equals(shared) {
		t.Errorf("the container has the cores %s, but only %s is shared", got, shared)
	}
}
