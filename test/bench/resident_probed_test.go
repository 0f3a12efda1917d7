package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	probedRest = 30 * time.Second
	// probedPeriod is three times the default. At the default, 1000 pods run 200 commands per second through Nomad,
	// which is too much for two cores.
	probedPeriod = 30 * time.Second
)

// execRuntime returns a mock runtime in whose tasks each command succeeds after 1 ms. It sets exec_command of Nomad's
// mock driver (drivers/mock/driver.go).
func execRuntime(mock translate.Runtime) translate.Runtime {
	mock.Config = map[string]any{"run_for": mock.Config["run_for"],
		"exec_command": map[string]any{"run_for": "1ms", "exit_code": 0}}
	return mock
}

// probedPod returns a pod with a readiness and a liveness probe, both by command. Their timeout is longer than the
// default of a second, so that they do not fail on a busy machine: a mock task ignores signals, so it would not restart
// after failed liveness probes.
func probedPod(name string) *corev1.Pod {
	p := mockPod(name)
	class := execClass
	p.Spec.RuntimeClassName = &class
	probe := &corev1.Probe{
		ProbeHandler:   corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}},
		TimeoutSeconds: 5, PeriodSeconds: int32(probedPeriod / time.Second),
	}
	p.Spec.Containers[0].ReadinessProbe, p.Spec.Containers[0].LivenessProbe = probe, probe
	return p
}

// BenchmarkResidentProbed measures the memory and CPU time of nomad-kubelet while it runs exec probes of many pods.
func BenchmarkResidentProbed(b *testing.B) {
	tc, n := cluster, *memoryPods
	if n == 0 {
		b.Skip("-memory-pods is 0")
	}
	ns := tc.namespace(b)
	_, err := tc.kube.NodeV1().RuntimeClasses().Create(b.Context(), &nodev1.RuntimeClass{
		ObjectMeta: metav1.ObjectMeta{Name: execClass}, Handler: execClass,
	}, metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		must(b, err)
	}
	must(b, tc.Stop(b.Context(), devcluster.NomadKubelet))
	must(b, tc.Start(b.Context(), devcluster.NomadKubelet))
	empty, _ := tc.resident(b)
	ctx, cancel := context.WithTimeout(b.Context(), 2*manyTimeout)
	defer cancel()
	pods, err := tc.create(ctx, ns, n, probedPod)
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	time.Sleep(*settle) // because of the probes, the cluster is never idle
	pid, err := tc.pid(devcluster.NomadKubelet)
	must(b, err)
	full, peak, err := memory(pid)
	must(b, err)
	before, err := tc.cpu()
	must(b, err)
	counts, updates := tc.proxy.snapshot(), tc.pods.updates(pods)
	time.Sleep(probedRest)
	after, err := tc.cpu()
	must(b, err)
	used, calls := diff(before, after), diff(counts, tc.proxy.snapshot())
	flips := tc.pods.updates(pods) - updates
	must(b, tc.removePods(b.Context(), ns))
	must(b, tc.collectGarbage(b.Context()))

	seconds := probedRest.Seconds()
	b.ReportMetric(full, "MiB")
	report.Add(fmt.Sprintf("resident memory with %d mock pods, each with two exec probes every %s", n, probedPeriod),
		fmt.Sprintf("%.0f MiB", full),
		fmt.Sprintf("%.0f KiB per pod, peak %.0f MiB; without pods %.0f MiB", (full-empty)*1024/float64(n), peak, empty))
	report.Add("- CPU of nomad-kubelet", fmt.Sprintf("%.2f cores", used[devcluster.NomadKubelet]/seconds),
		fmt.Sprintf("%.0f of %.0f probes per second, %d changes of pods in %s; Nomad %.2f cores, the benchmark's proxy %.2f",
			float64(calls[execCall])/seconds, 2*float64(n)/probedPeriod.Seconds(), flips, probedRest,
			used[devcluster.Nomad]/seconds, used[cpuBench]/seconds))
	report.Detail("residentProbed", map[string]any{
		"emptyMiB": empty, "fullMiB": full, "peakMiB": peak, "cpu": used, "calls": calls, "podUpdates": flips,
	})
}
