package bench

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// sandboxFactor is the goal for how much longer a pod takes to be Ready in gVisor than with runc.
const sandboxFactor = 1.4

// BenchmarkSandbox measures the time from the creation of a pod until it is Ready, alternately in gVisor and with runc.
func BenchmarkSandbox(b *testing.B) {
	b.Run("plain", func(b *testing.B) { sandboxPods(b, "1 sandboxed pod", pod) })
	b.Run("web", func(b *testing.B) { sandboxPods(b, "1 sandboxed pod with a ConfigMap and an HTTP probe", webPod) })
}

func sandboxPods(b *testing.B, figure string, build func(string) *corev1.Pod) {
	ns := cluster.namespace(b)
	var times [2][]time.Duration
	// The first pair only warms up the container engine.
	for i := range *pairs + 1 {
		for j, class := range []*string{new(translate.SandboxClass), nil} {
			p := build(podName(2*i + j))
			p.Spec.RuntimeClassName = class
			took, _, _ := cluster.onePod(b, ns, p)
			must(b, cluster.removePods(b.Context(), ns))
			if i > 0 {
				times[j] = append(times[j], took)
			}
		}
	}
	added := figures.Median(times[0]) - figures.Median(times[1])
	b.ReportMetric(float64(added.Milliseconds()), "ms-added")
	report.Goal(b, figure+", created to Ready", spread(times[0])+", "+ms(added)+" later",
		"the same pod with runc: "+spread(times[1]), fmt.Sprint("at most ", sandboxFactor, " times as long"),
		figures.Median(times[0]).Seconds() <= sandboxFactor*figures.Median(times[1]).Seconds())
	report.Detail(figure+" [ms]", [2][]int64{msList(times[0]), msList(times[1])})
}
