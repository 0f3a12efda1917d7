package podruntime

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/gpuhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/runcpath"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Only a container with GPUs gets NVIDIA's runtime. That takes its orders from the environment and the mounts, which
// come from the pod and its image.

// hasGPU reports whether Nomad assigned NVIDIA GPUs to the container.
func hasGPU(process object, want *runtimespec.Container) bool {
	if want != nil {
		return want.GPU || want.HeldGPUs > 0
	}
	// Containers that are not part of a pod can also use this runtime.
	var env []string
	_ = process.get("env", &env) // cannot fail: this value was decoded before
	return len(gpuhold.Named(env)) > 0
}

// deviceVariables are the prefixes of the other variables for which NVIDIA's runtime adds devices.
var deviceVariables = []string{
	"DOCKER_RESOURCE_", "NVIDIA_IMEX_CHANNELS=", "NVIDIA_MIG_CONFIG_DEVICES=", "NVIDIA_MIG_MONITOR_DEVICES=",
	"NVIDIA_GDS=", "NVIDIA_MOFED=", "NVIDIA_GDRCOPY=", "NVIDIA_NVSWITCH=",
}

// deviceMounts begins the paths at which a mount of /dev/null can name a device.
const deviceMounts = "/var/run/nvidia-container-devices"

// orderGPUs leaves only the order for the container's own GPUs. It returns the mounts.
func orderGPUs(d draft, mounts []mount) ([]mount, error) {
	if !hasGPU(d.process, d.want) {
		return mounts, nil
	}
	var env []string
	err := d.process.get("env", &env)
	env = slices.DeleteFunc(env, func(v string) bool {
		return slices.ContainsFunc(deviceVariables, func(prefix string) bool { return strings.HasPrefix(v, prefix) })
	})
	if n := d.want.HeldGPUs; n > 0 {
		if d.inputs == nil || len(d.inputs.GPUs) != n {
			return nil, fmt.Errorf("the container has not got the IDs of its %d GPUs: upgrade nomad-kubelet", n)
		}
		env = override(env, []string{runtimespec.VisibleDevices + "=" + strings.Join(d.inputs.GPUs, ",")})
	}
	return slices.DeleteFunc(mounts, func(m mount) bool {
		return filepath.Clean(m.Source) == "/dev/null" && strings.HasPrefix(filepath.Clean(m.Destination), deviceMounts)
	}), errors.Join(err, d.process.set("env", env))
}

// lockGPUs locks the GPUs that a process orders, for as long as its container exists. It fails if another pod or a
// Nomad job still has one of them.
func (c *call) lockGPUs(d draft) error {
	var env []string
	if err := d.process.get("env", &env); err != nil || !hasGPU(d.process, d.want) {
		return err
	}
	ids := gpuhold.Named(env)
	if err := gpuhold.Unused(d.logs.DataRoot, ids); err != nil {
		return err
	}
	holder := claimlock.Holder{Allocation: filepath.Base(d.logs.Allocation), Log: d.want.Log, Bundle: c.bundle}
	var err error
	c.unlockGPUs, err = claimlock.GPUs.Acquire(holder, ids)
	return err
}

// created makes the GPUs of a container outlast a resize.
func (c inRunc) created(string) error {
	if c.next != runcpath.NVIDIA {
		return nil
	}
	pid, err := readPID(c.pidFile)
	if err == nil {
		err = gpuhold.TellSystemd(c.id, pid)
	}
	if err == nil {
		return nil
	}
	runc, missing := runcpath.Find("runc")
	args := slices.Concat(c.args[:slices.Index(c.args, c.command)], []string{"delete", "--force", c.id})
	return errors.Join(err, missing, exec.Command(runc, args...).Run())
}
