package host

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// inCgroupOfQemu begins a script in the cgroup of the only qemu.
const inCgroupOfQemu = "cd /sys/fs/cgroup$(cut -d : -f 3 /proc/$(pgrep ^qemu-system)/cgroup); "

func awaitOnVM(t *testing.T, what, script, want string) {
	t.Helper()
	until(t, what, func() error {
		got, err := try(onVM(script)...)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

func awaitEvent(t *testing.T, pod, reason string) {
	t.Helper()
	until(t, pod+" has the event "+reason, func() error {
		events := run(t, "kubectl", "get", "events", "--field-selector=involvedObject.name="+pod)
		if !strings.Contains(events, " "+reason+" ") {
			return errors.New(events)
		}
		return nil
	})
}

// checkVMLimits checks the limits, the weight beside the containers, and that the cgroup has qemu and swtpm.
func checkVMLimits(t *testing.T) {
	t.Helper()
	awaitOnVM(t, "the VM has its CPU limit", inCgroupOfQemu+"cat cpu.max", "10000 100000")
	got, err := try(onVM(inCgroupOfQemu + "echo $(cat memory.max memory.swap.max memory.oom.group pids.max " +
		"../cpu.weight; wc -l <cgroup.procs) ${PWD%/vm_*}")...)
	// The VM gets KVM, because the emulated CPU of the client has AMD-V. So its memory limit is 329 MiB.
	if want := "344981504 0 1 16384 4 2 /sys/fs/cgroup/nomad.slice"; got != want {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
}

// testVMLimits needs no other subtest.
func (s *site) testVMLimits(t *testing.T) {
	const cgroups = "find /sys/fs/cgroup -name 'vm_*'"
	run(t, onVM("mkdir -p "+devcluster.VMImageDir+"; cd "+devcluster.VMImageDir+`
		{ printf '\353\376'; head -c 508 /dev/zero; printf '\125\252'; } >loop.img; truncate -s 1M loop.img`)...)
	s.create(t, "first", "claim,vm")
	s.await(t, "vm-first", "runs", phase(corev1.PodRunning))
	checkVMLimits(t)
	awaitOnVM(t, "the VM is throttled", inCgroupOfQemu+"sed -n 's/^nr_throttled [1-9].*/yes/p' cpu.stat", "yes")
	// After a container's end, systemd turns off the controllers that its slice no longer needs.
	run(t, onVM("systemd-run --quiet --wait --slice=nomad.slice -p CPUWeight=5 true; systemctl daemon-reload")...)
	checkVMLimits(t)
	run(t, "kubectl", "delete", "pod", "vm-first")
	awaitEvent(t, "vm-first", "Suspended")
	awaitOnVM(t, "the cgroup is gone", cgroups, "")

	s.create(t, "second", "vm")
	awaitEvent(t, "vm-second", "Resumed")
	checkVMLimits(t)
	run(t, onVM(inCgroupOfQemu+"echo 1M >memory.max")...)
	end := s.await(t, "vm-second", "has failed", phase(corev1.PodFailed)).Status.ContainerStatuses[0].State.Terminated
	if end.Reason != "OOMKilled" || end.ExitCode != 137 {
		t.Errorf("got %+v, want the reason OOMKilled and exit code 137", end)
	}
	awaitOnVM(t, "the cgroup is gone", cgroups, "")
	run(t, "kubectl", "delete", "pod", "vm-second")
}
