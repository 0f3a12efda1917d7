package gpuhold

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestOnlyRunningJobsUseGPUs(t *testing.T) {
	const job, devices = "NOMAD_ALLOC_ID=a", runtimespec.VisibleDevices + "="
	for name, c := range map[string]struct {
		env             []string
		running, unused bool
	}{
		"a job":                {[]string{job, devices + "GPU-0,GPU-1"}, true, false},
		"a slice":              {[]string{job, devices + "MIG-1"}, true, false},
		"an ended job":         {[]string{job, devices + "GPU-1"}, false, true},
		"another device":       {[]string{job, devices + "GPU-10"}, true, true},
		"a job that watches":   {[]string{job, devices + "all"}, true, true},
		"the image of a pod":   {[]string{job, devices + "GPU-1", runtimespec.Variable + "={}"}, true, true},
		"a container by hand":  {[]string{devices + "GPU-1"}, true, true},
		"a job without a card": {[]string{job}, true, true},
	} {
		root := t.TempDir()
		file := assume.ContainerConfig(root, "id")
		data, _ := json.Marshal(map[string]map[string]any{"State": {"Running": c.running}, "Config": {"Env": c.env}})
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Unused(root, []string{"GPU-1", "MIG-1"}); (err == nil) != c.unused {
			t.Errorf("%s: got %v", name, err)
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
