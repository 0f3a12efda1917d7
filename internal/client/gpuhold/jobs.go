package gpuhold

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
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

// A UsedError says that the container of a Nomad job has a GPU.
type UsedError struct{ Device, Allocation string }

func (e *UsedError) Error() string {
	return fmt.Sprintf("device %s is still in use by Nomad allocation %.36s. This container starts after its end",
		e.Device, e.Allocation)
}

// Unused returns a [UsedError] if a running container of a Nomad job that is not a pod's has one of some GPUs. It reads
// the files in Docker's directory, because Docker waits for the runtime.
func Unused(dataRoot string, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if dataRoot == "" {
		return errors.New("cannot check who has the container's GPUs: its root file system is not in Docker's directory")
	}
	files, _ := filepath.Glob(assume.ContainerConfig(dataRoot, "*")) // the pattern is valid
	for _, file := range files {
		allocation, held, err := heldByJob(dataRoot, filepath.Base(filepath.Dir(file)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // Docker may just delete the container
			return fmt.Errorf("cannot check who has the container's GPUs: %w", err)
		}
		if i := slices.IndexFunc(held, func(id string) bool { return slices.Contains(ids, id) }); i >= 0 {
			return &UsedError{Device: held[i], Allocation: allocation}
		}
	}
	return nil
}

// plainRuntimes add no devices. With them, a job that names a GPU does not have it.
var plainRuntimes = []string{"runc", "io.containerd.runc.v2"}

// heldByJob returns the GPUs of a container, if it is a running one of a Nomad job.
func heldByJob(dataRoot, id string) (allocation string, ids []string, err error) {
	var c struct {
		State   struct{ Running bool }
		Config  struct{ Env []string }
		Runtime string
	}
	for _, file := range []string{assume.ContainerConfig(dataRoot, id), assume.HostConfig(dataRoot, id)} {
		data, err := os.ReadFile(file)
		// Docker replaces each file as a whole. It does not load a container whose file a power cut has damaged.
		if err != nil || json.Unmarshal(data, &c) != nil || !c.State.Running {
			return "", nil, err
		}
	}
	env := c.Config.Env
	job := slices.IndexFunc(env, isVariable("NOMAD_ALLOC_ID"))
	// A pod has a lock. Its image can name any device.
	if job < 0 || slices.ContainsFunc(env, isVariable(runtimespec.Variable)) || slices.Contains(plainRuntimes, c.Runtime) {
		return "", nil, nil
	}
	_, allocation, _ = strings.Cut(env[job], "=")
	return allocation, Named(env), nil
}

func isVariable(name string) func(string) bool {
	return func(v string) bool { return strings.HasPrefix(v, name+"=") }
}
