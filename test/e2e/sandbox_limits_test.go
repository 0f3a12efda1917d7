package e2e

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// The pod's limits have room for gVisor's processes of each container, and do not count the calls of runsc for commands.
//
//test:lane e2e-heavy
func TestSandboxLimitsAreForThePod(t *testing.T) {
	t.Parallel()
	p := pod("p", "dd if=/dev/zero bs=26M count=1 | { head -c 1 >/dev/null; touch /dev/shm/$RANDOM$RANDOM; sleep 1d; } & "+idle, sandboxed)
	c := p.Spec.Containers[0]
	c.Resources = memoryLimit("32Mi")
	c.Resources.Limits[corev1.ResourceCPU], c.Resources.Requests = resource.MustParse("250m"), corev1.ResourceList{corev1.ResourceCPU: {}}
	p.Spec.Containers[0] = c
	for i := range 7 {
		c.Name = fmt.Sprint("c", i)
		p.Spec.Containers = append(p.Spec.Containers, c)
	}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), sandboxStart, "ready", ready)
	awaitShell(t, p, "c", "ls /dev/shm | wc -l", "8\n")
	awaitShell(t, p, "c", "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us; nproc", fmt.Sprintf("25000\n%d\n", min(runtime.NumCPU(), 2)))
	startKubectl(t, nil, "-n", p.Namespace, "exec", "p", "-c", "c", "--", "sh", "-c", "echo begun; sleep 600").awaitOutput(t, "begun", time.Minute)
	got := onClientMachine(t, `of() { grep -E '[:,]'$2'[:,]' /proc/$1/cgroup | cut -d: -f3; }
		cat /sys/fs/cgroup/cpu$(of $1 cpu)/cpu.cfs_quota_us; call=$(pgrep -P $1 -f 'runsc.* exec '); of $call cpu; of $call memory`,
		fmt.Sprint(keeperOf(t, p).PID()))
	if !strings.HasPrefix(got, "200000 /") || strings.Contains(got, "vm_") {
		t.Errorf("got %q, want the pod's CPU limit, and other cgroups for the command", got)
	}
}

// A pod that exceeds its memory limit has failed by its own fault. A Job can repeat a DisruptionTarget without end.
func TestSandboxFailsByOwnFault(t *testing.T) {
	t.Parallel()
	p := pod("p", "true", sandboxed)
	side := sidecarContainer("side", "dd if=/dev/zero of=/dev/null bs=200M count=1")
	side.StartupProbe = everySecond(execProbe("false"))
	side.StartupProbe.FailureThreshold = 600
	p.Spec.InitContainers = []corev1.Container{container("init", "true"), side}
	for _, c := range []*corev1.Container{&p.Spec.InitContainers[0], &p.Spec.InitContainers[1], &p.Spec.Containers[0]} {
		c.Resources = memoryLimit("32Mi")
	}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), sandboxStart, "failed", phase(corev1.PodFailed))
	if text := toJSON(t, p.Status); strings.Contains(text, "DisruptionTarget") || !strings.Contains(text, "exceeded its memory limit") {
		t.Errorf("got the status %s", text)
	}
}
