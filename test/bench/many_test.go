package bench

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	manyRatio   = 1.0
	manyTimeout = 5 * time.Minute
	// Expected writes for one pod.
	registersPerPod = 1
	patchesPerPod   = 3
)

// burst has the measurements of one variant.
type burst struct {
	Seconds float64        `json:"seconds"`
	Sent    float64        `json:"sent"` // when all requests have a response
	Bound   float64        `json:"bound,omitempty"`
	CPU     cpuTimes       `json:"cpu"`
	Nomad   map[string]int `json:"nomad,omitempty"`
	// Kube are the writes that the API server counts, by any client.
	Kube map[string]float64 `json:"kube"`
	// Updates is the number of changes of bound pods that a watch received.
	Updates int `json:"updates,omitempty"`
}

// BenchmarkManyPods creates many pods at once. The baseline is to register the same jobs directly, while as many pods
// are created that are never scheduled. Both are measured alternately.
func BenchmarkManyPods(b *testing.B) {
	b.Run("mock", func(b *testing.B) { manyAtOnce(b, *manyCount, "mock", mockPod) })
	b.Run("real", func(b *testing.B) { manyAtOnce(b, *manyCount/10, "real", pod) })
}

func manyAtOnce(b *testing.B, n int, kind string, build func(string) *corev1.Pod) {
	tc := cluster
	ns := tc.namespace(b)
	services, err := tc.services(b.Context())
	must(b, err)
	var viaPods, direct []burst
	// The first pair only warms up the caches of both variants.
	for i := range *rounds + 1 {
		count := n
		if i == 0 {
			count = min(n, 5)
		}
		x, pods := tc.manyPods(b, ns, count, build)
		if i == 0 && kind == "mock" {
			// The jobs must differ only in their IDs.
			job, err := tc.directJob(pods[0], services)
			must(b, err)
			must(b, tc.register(b.Context(), job))
			must(b, tc.sameShape(translate.JobID(tc.ClusterID(), pods[0].UID), *job.ID))
			must(b, tc.removeDirect(b.Context(), []string{*job.ID}))
		}
		must(b, tc.removePods(b.Context(), ns))
		must(b, tc.collectGarbage(b.Context()))
		y := tc.manyDirect(b, ns, pods, services)
		must(b, tc.collectGarbage(b.Context()))
		if i == 0 {
			continue
		}
		fmt.Printf("round %d, %d pods: %.1f s (created after %.1f, bound after %.1f); "+
			"direct jobs: %.1f s (sent after %.1f)\n",
			i, n, x.Seconds, x.Sent, x.Bound, y.Seconds, y.Sent)
		viaPods, direct = append(viaPods, x), append(direct, y)
	}
	reportMany(b, n, kind, viaPods, direct)
}

func (tc *testCluster) manyPods(b *testing.B, ns string, n int, build func(string) *corev1.Pod) (burst, []*corev1.Pod) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), manyTimeout)
	defer cancel()
	must(b, tc.waitIdle(ctx))
	m := tc.measure(b)
	pods, err := tc.create(ctx, ns, n, build)
	must(b, err)
	sent := time.Now()
	times, err := tc.pods.await(ctx, pods)
	must(b, err)
	var bound, running time.Time
	for _, t := range times {
		bound, running = later(bound, t.bound), later(running, t.running)
	}
	x := m.end(b, running)
	x.Updates = tc.pods.updates(pods)
	x.Sent, x.Bound = sent.Sub(m.start).Seconds(), bound.Sub(m.start).Seconds()
	return x, pods
}

func (tc *testCluster) manyDirect(b *testing.B, ns string, pods []*corev1.Pod, services []corev1.Service) burst {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), manyTimeout)
	defer cancel()
	jobs, ids := make([]*api.Job, len(pods)), make([]string, len(pods))
	for i, p := range pods {
		var err error
		jobs[i], err = tc.directJob(p, services)
		must(b, err)
		ids[i] = *jobs[i].ID
	}
	must(b, tc.waitIdle(ctx))
	m := tc.measure(b)
	objects := make(chan error)
	go func() {
		_, err := tc.create(ctx, ns, len(pods), unscheduledPod)
		objects <- err
	}()
	must(b, parallel(len(jobs), func(i int) error { return tc.register(ctx, jobs[i]) }))
	sent := time.Now()
	must(b, <-objects)
	times, err := tc.direct.await(ctx, ids)
	must(b, err)
	var running time.Time
	for _, t := range times {
		running = later(running, t)
	}
	x := m.end(b, running)
	x.Sent = sent.Sub(m.start).Seconds()
	must(b, tc.removeDirect(b.Context(), ids))
	must(b, tc.removePods(b.Context(), ns))
	return x
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func reportMany(b *testing.B, n int, kind string, pods, direct []burst) {
	seconds := func(x burst) float64 { return x.Seconds }
	p, d := medianOf(pods, seconds), medianOf(direct, seconds)
	logs := "logs off"
	if *withLogs {
		logs = "logs on"
	}
	b.ReportMetric(p/d, "pods/direct")
	own := func(x burst) float64 { return x.CPU.own() }
	others := func(x burst) float64 { return x.CPU[cpuOthers] / x.Seconds }
	figure := fmt.Sprintf("%d %s pods at once (%s) until all run, compared with direct jobs", n, kind, logs)
	goal := fmt.Sprintf("at most %.2f", manyRatio)
	measured := fmt.Sprintf("ratio %.2f", p/d)
	baseline := fmt.Sprintf("pods %s s, direct jobs %s s", list(pods, seconds), list(direct, seconds))
	report.Goal(b, figure, measured, baseline, goal, p/d <= manyRatio)
	report.Add("- CPU time of the cluster, compared with direct jobs",
		fmt.Sprintf("ratio %.2f", medianOf(pods, own)/medianOf(direct, own)),
		fmt.Sprintf("pods %s s, direct jobs %s s; other processes used %.1f and %.1f cores",
			list(pods, own), list(direct, own), medianOf(pods, others), medianOf(direct, others)))
	report.Add("- CPU seconds by component", "pods: "+cpuMedian(pods).String(), "direct: "+cpuMedian(direct).String())
	registers := medianOf(pods, func(x burst) float64 { return float64(x.Nomad["register"]) }) / float64(n)
	patches := medianOf(pods, func(x burst) float64 { return x.Kube[statusPatches] }) / float64(n)
	updates := medianOf(pods, func(x burst) float64 { return float64(x.Updates) }) / float64(n)
	variables, other := 0, 0
	for kind, count := range pods[len(pods)-1].Nomad {
		switch {
		case strings.HasPrefix(kind, "variable"):
			variables += count
		case kind != "register" && kind != "read" && kind != execCall:
			other += count
		}
	}
	report.Goal(b, "- job registrations per pod", fmt.Sprintf("%.2f", registers),
		fmt.Sprintf("total of other writes: %d", other),
		fmt.Sprint(registersPerPod), registers == registersPerPod && other == 0)
	report.Goal(b, "- Variable writes, pods without ConfigMaps", fmt.Sprint(variables), "", "none", variables == 0)
	report.Goal(b, "- status patches per pod", fmt.Sprintf("%.2f", patches), fmt.Sprintf("%.2f of them changed the pod",
		updates), fmt.Sprintf("at most %d", patchesPerPod), patches <= patchesPerPod)
	report.Detail("manyPods", pods)
	report.Detail("manyDirect", direct)
}

func medianOf(list []burst, f func(burst) float64) float64 {
	var v []float64
	for _, x := range list {
		v = append(v, f(x))
	}
	return figures.Median(v)
}

func list(l []burst, f func(burst) float64) string {
	var v []string
	for _, x := range l {
		v = append(v, fmt.Sprintf("%.1f", f(x)))
	}
	return strings.Join(v, ", ")
}

func cpuMedian(l []burst) cpuTimes {
	out := cpuTimes{}
	for name := range l[0].CPU {
		out[name] = medianOf(l, func(x burst) float64 { return x.CPU[name] })
	}
	return out
}
