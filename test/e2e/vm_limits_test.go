package e2e

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
)

// favourVMs raises the CPU weight of Nomad's parent cgroup. With cgroup v1, all VMs share it, and would together get no
// more than one of the many servers that the tests run.
func favourVMs() error {
	const dir = "/sys/fs/cgroup/cpu/nomad"
	if cgroupof.V2() {
		return nil
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/cpu.shares", []byte("4096"), 0))
}

func cpuLimit(limit string) option {
	return func(p *corev1.Pod) {
		cpu(limit)(p)
		p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(limit)}
	}
}

func awaitNoCgroup(t *testing.T, c cgroupof.Cgroup) {
	t.Helper()
	eventually(t, 30*time.Second, "the VM's cgroup is gone", func() error {
		if left := c.Left(); len(left) > 0 {
			return fmt.Errorf("got %v", left)
		}
		return nil
	})
}

// A busy guest with full memory keeps to a small CPU limit, and still resumes and suspends within a short time.
//
//test:lane e2e-heavy
func TestVirtualMachineLimits(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("root", "64Mi"))
	p := bootVM(t, ns, "fill", suspending)
	before := inGuest(t, p, `mkdir /full; mount -t tmpfs -o size=100% full /full
		dd if=/dev/urandom of=/tmp/block bs=64k count=16 2>/dev/null
		for i in $(seq $(awk '/MemFree/ {print int($2/1024) - 30}' /proc/meminfo)); do cat /tmp/block; done >/full/file
		cat /dev/vda >/dev/null # the page cache takes the rest
		(while :; do :; done) >/dev/null 2>&1 &
		`+readBoot)
	deleteVM(t, p)

	p = create(t, kube, ns, vmPod("slow", suspending, cpuLimit("10m"), func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe = nil
	}))
	p = await(t, kube, p, time.Minute, "ready", ready)
	awaitEvent(t, kube, p, "Resumed")
	cgroup := cgroupof.Process(t, pidOf(t, qemuOf(t, p)))
	want := cgroupof.Limits{MilliCPU: 10, MemoryMB: 1675, Processes: config.DefaultProcessLimit}
	if got := cgroup.Limits(t); got != want {
		t.Errorf("got limits %+v, want %+v", got, want)
	}
	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	if err != nil {
		t.Fatal(err)
	}
	mhz := *job.TaskGroups[0].Tasks[0].Resources.CPU
	if got := cgroup.Weight(t); !cgroupof.V2() && got != fmt.Sprint(mhz) {
		t.Errorf("got %s CPU shares, want one for each of the task's %d MHz", got, mhz)
	}
	eventually(t, time.Minute, "the node reports that the VM is throttled", func() error {
		out, err := scrape(t, cluster, "metrics/cadvisor")
		n, _ := metricValue(t, out, "container_cpu_cfs_throttled_periods_total", `namespace="`+ns+`"`, `pod="slow"`)
		if err == nil && n == 0 {
			err = errors.New("it has no throttled period")
		}
		return err
	})
	// Within its limit, qemu would get a tenth of a second for the save.
	remove(t, kube, p, new(int64(patient(5*time.Second).Seconds())))
	awaitGone(t, kube, p, time.Minute)
	awaitEvent(t, kube, p, "Suspended")
	awaitNoCgroup(t, cgroup)

	p = bootVM(t, ns, "check", suspending)
	if got := inGuest(t, p, readBoot); got != before {
		t.Errorf("got boot ID %q, want %q", got, before)
	}
	remove(t, kube, p, new(int64(1)))
}

// A VM that the kernel kills for memory ends like a container.
//
//test:lane e2e-heavy
func TestVirtualMachineOOMKill(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), vmPod("vm", cpuLimit("100m"), restart(corev1.RestartPolicyNever)))
	p = await(t, kube, p, time.Minute, "running", running("c"))
	cgroup := cgroupof.Process(t, pidOf(t, qemuOf(t, p)))
	// The guest is booting, so it soon needs more than it has now.
	for megabytes := 8; cgroup.Squeeze(megabytes) != nil; megabytes++ {
		if megabytes > 192 {
			t.Fatal("cannot lower the memory limit")
		}
	}
	p = await(t, kube, p, 2*time.Minute, "failed", phase(corev1.PodFailed))
	if end := status(p, "c").State.Terminated; end == nil || end.Reason != "OOMKilled" || end.ExitCode != 137 {
		t.Errorf("got %+v, want the reason OOMKilled and exit code 137", end)
	}
	awaitNoCgroup(t, cgroup)
}
