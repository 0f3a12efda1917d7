package podcgroup

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestSizeOfPod(t *testing.T) {
	docker, allocation := scratch(t), rand.Text()
	must(t, os.MkdirAll(podfiles.Dir(allocation), 0o700))
	defer os.RemoveAll(podfiles.Dir(allocation))
	size := func(milli, mib int64) runtimespec.Resources {
		return runtimespec.Resources{CPUShares: 100, CPULimit: milli, MemoryLimit: mib << 20}
	}
	must(t, Resize(allocation, size(1, 1))) // there is no cgroup yet
	joined, err := Join(allocation, docker+"/c", size(500, 64))
	must(t, err)
	name := filepath.Dir(joined)
	pod := cgroupof.Cgroup{"memory": memoryDir(name), "cpu": memoryDir(name)}
	if !unified() {
		pod["cpu"] = memcgroup.Root + "/cpu" + name
	}
	want := func(milli, mib int64) {
		t.Helper()
		if cpu, memory := pod.CPUAndMemory(t); cpu != milli || memory != mib {
			t.Fatalf("got %dm and %d MiB, want %dm and %d MiB", cpu, memory, milli, mib)
		}
	}
	want(500, 64)
	_, err = Join(allocation, docker+"/d", size(800, 32))
	must(t, err)
	want(800, 64)
	must(t, Raise(allocation, size(100, 96)))
	want(800, 96)

	// A container that has ended leaves 40 MiB in a tmpfs.
	ballast := "/dev/shm/" + allocation
	defer os.Remove(ballast)
	must(t, os.Mkdir(memoryDir(joined), 0o755))
	must(t, exec.Command("sh", "-ec", fmt.Sprintf("echo 0 >%s/cgroup.procs; dd if=/dev/zero of=%s bs=1M count=40",
		memoryDir(joined), ballast)).Run())
	if err := CheckMemory(allocation, 32<<20); err == nil {
		t.Error("40 MiB fit into a limit of 32 MiB")
	}
	must(t, errors.Join(CheckMemory(allocation, 48<<20), Resize(allocation, size(100, 48))))
	want(100, 48)
	if must(t, Remove(allocation)); len(pod.Left()) > 0 {
		t.Errorf("%v is left", pod.Left())
	}
}

func TestPathOfSlice(t *testing.T) {
	for name, want := range map[string]string{
		"/docker/pod_a": "/docker/pod_a", "pod_a.slice": "/pod_a.slice",
		"a-b-pod_a.slice": "/a.slice/a-b.slice/a-b-pod_a.slice",
	} {
		if got := cgroupPath(name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}
