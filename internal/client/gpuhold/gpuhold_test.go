package gpuhold

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const job, devices = "NOMAD_ALLOC_ID=a", runtimespec.VisibleDevices + "="

// dockerWith returns a directory of Docker with one container.
func dockerWith(t *testing.T, runtime string, running bool, env ...string) (root string) {
	root = t.TempDir()
	for file, content := range map[string]map[string]any{
		assume.ContainerConfig(root, "id"): {"State": map[string]bool{"Running": running}, "Config": map[string][]string{"Env": env}},
		assume.HostConfig(root, "id"):      {"Runtime": runtime},
	} {
		data, err := json.Marshal(content)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestOnlyRunningJobsUseGPUs(t *testing.T) {
	for name, c := range map[string]struct {
		root string
		used bool
	}{
		"a job":                    {dockerWith(t, "nvidia", true, job, devices+"GPU-0,GPU-1"), true},
		"a slice":                  {dockerWith(t, "nomad-kubelet", true, job, devices+"MIG-1"), true},
		"an ended job":             {dockerWith(t, "nvidia", false, job, devices+"GPU-1"), false},
		"another device":           {dockerWith(t, "nvidia", true, job, devices+"GPU-10"), false},
		"a job that watches":       {dockerWith(t, "nvidia", true, job, devices+"all"), false},
		"a job that only names it": {dockerWith(t, "runc", true, job, devices+"GPU-1"), false},
		"the image of a pod":       {dockerWith(t, "nomad-kubelet", true, job, devices+"GPU-1", runtimespec.Variable+"={}"), false},
		"a container by hand":      {dockerWith(t, "nvidia", true, devices+"GPU-1"), false},
		"a job without a card":     {dockerWith(t, "nvidia", true, job), false},
	} {
		err := Unused(c.root, []string{"GPU-1", "MIG-1"})
		if _, used := errors.AsType[*UsedError](err); used != c.used || !used && err != nil {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// The agent kills a pod only for a UsedError.
func TestUnknownHolderIsAnError(t *testing.T) {
	unreadable := t.TempDir()
	if err := os.MkdirAll(assume.ContainerConfig(unreadable, "id"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, root := range []string{unreadable, ""} {
		err := Unused(root, []string{"GPU-1"})
		if _, used := errors.AsType[*UsedError](err); used || err == nil {
			t.Errorf("%q: got %v", root, err)
		}
	}
}

func TestDeviceCgroup(t *testing.T) {
	for cgroups, want := range map[string]string{
		"":                                  "",
		"0::/system.slice/a.scope\n":        "/sys/fs/cgroup/system.slice/a.scope",
		"0::/b\n4:devices:/a\n3:cpu:/c\n":   "/sys/fs/cgroup/devices/a",
		"4:devices:/a:b.scope\n0::/other\n": "/sys/fs/cgroup/devices/a:b.scope",
	} {
		if got := deviceCgroup(cgroups); got != want {
			t.Errorf("%q: got %q, want %q", cgroups, got, want)
		}
	}
}
