package gpuhold

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Named returns the IDs of the GPUs and slices that an environment orders. It ignores the value "all", which many
// images set, and with which a job only watches the devices.
func Named(env []string) (ids []string) {
	for _, v := range env {
		if list, ok := strings.CutPrefix(v, runtimespec.VisibleDevices+"="); ok {
			ids = slices.DeleteFunc(strings.Split(list, ","), func(id string) bool {
				return !strings.HasPrefix(id, "GPU-") && !strings.HasPrefix(id, "MIG-")
			})
		}
	}
	return ids
}

// Unused returns an error if Nomad has given one of some GPUs to a running container that is not a pod's. It reads the
// files in Docker's directory, because Docker waits for the runtime.
func Unused(dataRoot string, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	files, _ := filepath.Glob(assume.ContainerConfig(dataRoot, "*")) // the pattern is valid
	for _, file := range files {
		var c struct {
			State  struct{ Running bool }
			Config struct{ Env []string }
		}
		if data, err := os.ReadFile(file); err != nil || json.Unmarshal(data, &c) != nil || !c.State.Running {
			continue // Docker replaces and deletes such a file as a whole
		}
		if slices.ContainsFunc(c.Config.Env, isVariable(runtimespec.Variable)) {
			continue // a pod has a lock. Its image can name any device
		}
		job := slices.IndexFunc(c.Config.Env, isVariable("NOMAD_ALLOC_ID"))
		for _, id := range Named(c.Config.Env) {
			if job >= 0 && slices.Contains(ids, id) {
				_, allocation, _ := strings.Cut(c.Config.Env[job], "=")
				return fmt.Errorf("device %s is still in use by Nomad allocation %.36s. This container starts after its end",
					id, allocation)
			}
		}
	}
	return nil
}

func isVariable(name string) func(string) bool {
	return func(v string) bool { return strings.HasPrefix(v, name+"=") }
}
