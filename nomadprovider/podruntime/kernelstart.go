package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// findKernel gives a later call the isolation that [call.chooseKernel] has chosen.
func (c *call) findKernel() {
	if own, ok := c.isolation.(*inGVisor); ok {
		if _, err := os.Stat(filepath.Join(filepath.Dir(c.log), kernelFile)); err == nil {
			c.isolation = &inKernel{inRunc: inRunc{c}, runsc: own.runsc}
		}
	}
}

// chooseKernel sets the isolation of a new container. want can be nil. allocation is the directory of its own.
func (c *call) chooseKernel(want *runtimespec.Container, allocation string) error {
	wanted := want != nil && want.Kernel != nil && want.Rule != nil
	if own, ok := c.isolation.(*inGVisor); ok && wanted {
		c.isolation = &inKernel{inRunc: inRunc{c}, runsc: own.runsc}
	}
	own, has := c.isolation.(*inKernel)
	if has != wanted {
		return errors.New("the container and its runtime disagree on whether it belongs to a pod with its own kernel")
	} else if !has {
		return nil
	}
	if err := os.WriteFile(filepath.Join(c.bundle, kernelFile), nil, 0o600); err != nil {
		return err
	}
	id := filepath.Base(podAllocation(allocation, want))
	if !validAllocation.MatchString(id) {
		return errors.New("the container is not that of a Nomad task")
	}
	if own.keeper = keeperapi.Of(id); want.Allocation != "" || podruns.System.StartsBlocked(id) {
		return nil
	}
	lock, err := keeperapi.Lock(id)
	if err != nil {
		return err
	}
	defer lock.Close()
	if own.keeper = keeperapi.Of(id); own.keeper.ID == "" || !own.keeper.Ended() {
		return nil
	}
	own.keeper.ID = "" // the start order applies again
	return podruns.System.WriteKernel(id, "")
}

// admit finds the keeper, or starts it.
func (c *inKernel) admit(d draft, pod *pod) error {
	if pod.proc == "" {
		return errors.New("a pod with its own kernel cannot use the network of the Nomad client")
	}
	if d.want.Allocation != "" {
		if c.keeper.Ended() {
			return errors.New("the pod's kernel does not run")
		}
		return nil
	}
	lock, err := keeperapi.Lock(c.keeper.Allocation)
	if err != nil {
		return err
	}
	defer lock.Close()
	switch now := keeperapi.Of(c.keeper.Allocation); {
	case now.ID != "" && now.Ended(), c.keeper.ID != "" && c.keeper != now:
		return errNotYet // the permission was for a kernel that is lost
	case now.ID != "":
		c.keeper = now
		return nil
	}
	launch, err := c.launch(d, pod)
	if err == nil {
		c.keeper, err = launch.Start()
	}
	if err != nil {
		return fmt.Errorf("start the pod's kernel: %w", err)
	}
	return nil
}

// limits returns those of the keeper's cgroup, and whether a VM has KVM. It precedes [edit], so the environment is still
// Nomad's, in which a pod cannot set the variable. The boot runs nothing of the pod, so the CPU limit begins only in
// [inKernel.enclose].
func (c *inKernel) limits(d draft) (l vmlimits.Limits, kvm bool, err error) {
	want := d.want.Kernel.Pod
	l = vmlimits.Limits{Processes: want.Processes, Resources: runtimespec.Resources{
		CPUShares: want.CPUShares, MemoryLimit: want.MemoryMB << 20,
	}}
	var env []string
	if err = d.process.get("env", &env); c.runsc == "" {
		kvm = slices.Contains(env, podkernel.AcceleratorVariable+"=kvm")
		l.MemoryLimit, l.Processes = vmpod.Limits(want, kvm)
	}
	return l, kvm, err
}

func (c *inKernel) launch(d draft, pod *pod) (l keeperapi.Launch, err error) {
	want := d.want.Kernel.Pod
	l = keeperapi.Launch{
		Boot: keeperapi.Boot{
			Pod: want, Offline: d.want.Offline, Runsc: c.runsc, Kernel: c.vmKernel, Callers: d.cores().CallerProcs(),
		},
		Allocation: c.keeper.Allocation, Cores: d.cores(),
	}
	l.Limits, l.KVM, err = c.limits(d)
	if err := errors.Join(err, d.spec.get("hostname", &l.Hostname), d.process.get("oomScoreAdj", &l.OOMScore)); err != nil {
		return l, err
	}
	for _, v := range want.Held {
		if !validVolume.MatchString(v.Name) {
			return l, fmt.Errorf("%q is not the name of a volume", v.Name)
		}
	}
	if _, err := os.Stat(c.runsc); c.runsc != "" && err != nil {
		return l, fmt.Errorf("%s is missing: %s", c.runsc, gvisor.Install)
	}
	if l.Pause, err = strconv.Atoi(filepath.Base(pod.proc)); err != nil {
		return l, err
	}
	l.Runtime, err = os.Executable()
	l.Programs = filepath.Dir(l.Runtime)
	l.Agent = filepath.Join(l.Programs, agentProgram)
	return l, err
}
