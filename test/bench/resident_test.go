package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// BenchmarkResident measures the memory of nomad-kubelet after its start, and with many pods.
func BenchmarkResident(b *testing.B) {
	tc, n := cluster, *memoryPods
	if n == 0 {
		b.Skip("-memory-pods is 0")
	}
	ns := tc.namespace(b)
	must(b, tc.Stop(b.Context(), devcluster.NomadKubelet))
	must(b, tc.Start(b.Context(), devcluster.NomadKubelet))
	empty, _ := tc.resident(b)
	ctx, cancel := context.WithTimeout(b.Context(), 2*manyTimeout)
	defer cancel()
	start := time.Now()
	pods, err := tc.create(ctx, ns, n, mockPod)
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	took := time.Since(start)
	full, peak := tc.resident(b)
	b.ReportMetric(full, "MiB")
	report.Add("resident memory without pods", fmt.Sprintf("%.0f MiB", empty), "")
	report.Add(fmt.Sprintf("resident memory with %d mock pods", n), fmt.Sprintf("%.0f MiB", full),
		fmt.Sprintf("%.0f KiB per pod, peak %.0f MiB; all ran after %.0f s", (full-empty)*1024/float64(n), peak,
			took.Seconds()))
	must(b, tc.removePods(b.Context(), ns))
	must(b, tc.collectGarbage(b.Context()))
}

// resident returns the memory of nomad-kubelet in MiB. Before that, it waits until the cluster is idle and the Go
// runtime has released unused memory.
func (tc *testCluster) resident(b *testing.B) (now, peak float64) {
	b.Helper()
	must(b, tc.waitIdle(b.Context()))
	time.Sleep(*settle)
	pid, err := tc.pid(devcluster.NomadKubelet)
	must(b, err)
	now, peak, err = memory(pid)
	must(b, err)
	return now, peak
}

// BenchmarkAgent measures the memory and the CPU time of the agent with 100 containers. Each has a volume and a probe.
func BenchmarkAgent(b *testing.B) {
	const n, goalMB = 100, 50
	tc := cluster
	ns := tc.namespace(b)
	ctx, cancel := context.WithTimeout(b.Context(), manyTimeout)
	defer cancel()
	pid, err := tc.AgentPID()
	must(b, err)
	empty, _, err := memory(pid)
	must(b, err)
	pods, err := tc.create(ctx, ns, n, func(name string) *corev1.Pod {
		p := webPod(name)
		p.Spec.Containers[0].ReadinessProbe.PeriodSeconds = 10
		return p
	})
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	before, err := processCPU(pid)
	must(b, err)
	time.Sleep(*settle)
	after, err := processCPU(pid)
	must(b, err)
	full, _, err := memory(pid)
	must(b, err)
	const mbPerMiB = 1.048576
	report.Goal(b, "agent: resident memory with 100 pods", fmt.Sprintf("%.0f MB", full*mbPerMiB),
		fmt.Sprintf("without pods: %.0f MB", empty*mbPerMiB), fmt.Sprintf("below %d MB", goalMB), full*mbPerMiB < goalMB)
	report.Add("- CPU, a probe every 10 s", fmt.Sprintf("%.1f %% of a core", 100*(after-before)/settle.Seconds()), "")
	must(b, tc.removePods(b.Context(), ns))
}
