package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A VM whose guest has the pod's address runs while its Nomad client is stopped, started, killed and started again. The
// client is down long enough that the Nomad server reports it as disconnected. The guest responds all the time, and its
// qemu process is the same afterwards.
//
// The first stop is a clean one, because Nomad saves the networks of its allocations only when it stops, or once a
// minute (docs/operate/clients.md, "Stop Nomad clients gracefully").
//
//test:lane e2e-clusters
func TestVirtualMachineSurvivesClientRestart(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.VMImage = !*sharedCluster // otherwise, that cluster has installed it
		o.NoDocker, o.CacheDir, o.SplitNomad = false, "", true
		o.Configure = func(c *config.Config) { addTapRuntime(&c.VirtualNodes[0]) }
	})
	createRuntimeClass(t, h.kube, tapClass)
	ns := namespace(t, h.kube)
	p := create(t, h.kube, ns, vmPod("vm", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new(tapClass)
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5,
			ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8080)}}}
	}))
	p = await(t, h.kube, p, 120*time.Second, "ready", ready)
	ip := p.Status.PodIP
	qemu := qemuOf(t, p)

	stop := watchPage(t, "http://"+ip+":8080/")
	h.stopGracefully(t, devcluster.NomadClient)
	h.start(t, devcluster.NomadClient)
	eventually(t, 60*time.Second, "exec reaches the guest", func() error {
		out, err := h.execInVM(t, p, "true")
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return err
	})
	h.kill(t, devcluster.NomadClient)
	await(t, h.kube, p, 90*time.Second, "reported as disconnected", func(p *corev1.Pod) bool {
		return conditionOf(p, corev1.PodReady).Reason == "NomadClientDisconnected"
	})
	h.start(t, devcluster.NomadClient)
	p = await(t, h.kube, p, 90*time.Second, "ready", ready)
	// While Nomad starts, it checks its restored allocations once more.
	pause(t, 5*time.Second)
	requests, failures := stop()
	t.Logf("sent %d requests to the guest", requests)
	if len(failures) > 0 || requests < 20 {
		t.Errorf("want at least 20 requests without a failure, got %d requests and these failures: %v", requests, failures)
	}
	p = await(t, h.kube, p, 30*time.Second, "ready", ready)
	if st := status(p, "c"); st.RestartCount != 0 || p.Status.PodIP != ip {
		t.Errorf("got address %s, want %s; got %+v, want no restarts", p.Status.PodIP, ip, st)
	}
	if now := qemuOf(t, p); now != qemu {
		t.Errorf("got qemu process %s, want %s", now, qemu)
	}
	h.checkAllocation(t, p)
	if n := strings.Count(logs(t, h.kube, p, &corev1.PodLogOptions{}), "demo-vm is up"); n != 1 {
		t.Errorf("the guest has booted %d times, want 1", n)
	}
	// The guest agent and the power button still work.
	out, err := h.execInVM(t, p, "ip", "-4", "-o", "addr", "show", "scope", "global")
	if err != nil || !strings.Contains(out, " "+ip+"/") {
		t.Errorf("exec: got %q, want address %s (error: %v)", out, ip, err)
	}
	remove(t, h.kube, p, nil)
	awaitGone(t, h.kube, p, 60*time.Second)
	awaitNoJob(t, h.nomad, jobID(h.Cluster, p), 20*time.Second)
	if left := processesOf(allocOf(p)); len(left) > 0 {
		t.Errorf("processes of the VM still run: %v", left)
	}
	t.Run("suspend", func(t *testing.T) { h.testSuspendFaults(t, ns) })
}

// execInVM runs a command with kubectl exec.
func (h *testCluster) execInVM(t *testing.T, p *corev1.Pod, command ...string) (string, error) {
	t.Helper()
	args := append([]string{"--kubeconfig", h.KubeconfigFile(), "-n", p.Namespace, "exec", p.Name, "--"}, command...)
	out, err := exec.CommandContext(t.Context(), filepath.Join(binDir(), "kubectl"), args...).CombinedOutput()
	return string(out), err
}

func allocOf(p *corev1.Pod) string { return translate.AllocID(&p.Status) }

// qemuOf returns the qemu process of a pod, in the format of [processesOf].
func qemuOf(t *testing.T, p *corev1.Pod) string {
	t.Helper()
	all := slices.DeleteFunc(processesOf(allocOf(p)), func(s string) bool { return !strings.Contains(s, "qemu-system") })
	if len(all) != 1 {
		t.Fatalf("pod %s: got qemu processes %v, want 1", p.Name, all)
	}
	return all[0]
}

// processesOf returns the processes with the allocation ID in their command line: PID, program, and start time in clock
// ticks since boot.
func processesOf(alloc string) (out []string) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		line, _ := os.ReadFile(filepath.Join(dir, "cmdline")) // fails if the process has ended
		stat, _ := os.ReadFile(filepath.Join(dir, "stat"))
		fields := strings.Fields(string(stat[max(0, strings.LastIndexByte(string(stat), ')')):]))
		name, _, _ := strings.Cut(string(line), "\x00")
		const start = 20 // field 22 of proc(5); index 0 is the end of field 2
		if strings.Contains(string(line), alloc) && len(fields) > start {
			out = append(out, fmt.Sprintf("%s %s since %s", filepath.Base(dir), filepath.Base(name), fields[start]))
		}
	}
	return out
}

// watchPage requests the guest's page again and again until stop is called. stop returns the number of requests, and
// the failures.
func watchPage(t *testing.T, url string) (stop func() (requests int, failures []string)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var requests int
	var failures []string
	wg.Go(func() {
		for ctx.Err() == nil {
			start := time.Now()
			if body, err := page(url); !strings.Contains(body, "Hello from a VM pod") {
				failures = append(failures, fmt.Sprintf("%s: %q %v", start.Format(time.TimeOnly), body, err))
			}
			requests++
			pause(t, 200*time.Millisecond)
		}
	})
	return func() (int, []string) {
		cancel()
		wg.Wait()
		return requests, failures
	}
}
