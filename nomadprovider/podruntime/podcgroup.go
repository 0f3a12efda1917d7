package podruntime

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// podLimits combines the pod-level resources in a job, which can be nil, with the sums in a container's inputs.
func podLimits(own *runtimespec.Resources, sums runtimespec.Resources) runtimespec.Resources {
	if own == nil {
		return sums
	}
	lower := func(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) } // 0 is no limit
	r := *own
	r.CPULimit, r.MemoryLimit = lower(r.CPULimit, sums.CPULimit), lower(r.MemoryLimit, sums.MemoryLimit)
	return r
}

// joinPodCgroup puts a container below the cgroup of its pod, if the pod has limits.
func (c *call) joinPodCgroup(d draft) error {
	want := podLimits(d.want.Pod, d.inputs.Pod)
	if want == (runtimespec.Resources{}) {
		return nil
	}
	linux, docker := object{}, ""
	if err := errors.Join(d.spec.get("linux", &linux), linux.get("cgroupsPath", &docker)); err != nil {
		return err
	}
	own, _ := os.ReadFile("/proc/self/cgroup") // without it, Join refuses a relative path
	allocation := filepath.Base(podAllocation(d.logs.Allocation, d.want))
	path, err := podcgroup.Join(allocation, absoluteCgroup(docker, string(own)), want)
	if errors.Is(err, podcgroup.ErrRelative) && d.want.Pod == nil {
		c.warn(err) // the container still has its own limits
		return nil
	}
	c.dockerCgroup = docker
	return errors.Join(err, linux.set("cgroupsPath", path), d.spec.set("linux", linux))
}

// leavePodCgroup is for a helper. It must also start in a pod whose memory is full.
func (c *call) leavePodCgroup(linux object) error {
	if c.dockerCgroup == "" {
		return nil
	}
	return linux.set("cgroupsPath", c.dockerCgroup)
}

func (d draft) cores() podcgroup.Cores { return podcgroup.CoresOf(filepath.Dir(d.logs.Allocation)) }

// confineToCores keeps a created container, and the commands in it, off the cores that Nomad has reserved.
func (c *call) confineToCores(d draft) error {
	var linux struct {
		Resources struct{ CPU struct{ CPUs string } }
	}
	pid, _ := readPID(c.pidFile) // without a process, there is nothing to confine
	return errors.Join(d.spec.get("linux", &linux), d.cores().ConfineContainer(c.id, pid, linux.Resources.CPU.CPUs))
}
