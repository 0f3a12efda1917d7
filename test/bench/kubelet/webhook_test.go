package kubelet

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// BenchmarkWebhook creates pods in turns in namespaces with and without the label. No scheduler takes them. Without the
// pod network, the webhook also reads the NetworkPolicies and Services.
func BenchmarkWebhook(b *testing.B) {
	c := testbed.Up(b, devcluster.Options{NoDocker: true, Configure: func(c *config.Config) {
		// The test of KVM can fill a core for the first 20 seconds.
		c.VirtualNodes[0].Runtimes = map[string]translate.Runtime{
			"nomad-vm": {Driver: translate.DriverQemu, Config: map[string]any{"accelerator": "tcg"}},
		}
	}})
	report := figures.New(*strict)
	modes, core := []offload.Mode{offload.Never, offload.Always, offload.Sandbox}, c.Kube.CoreV1()
	pod := testbed.Pod("")
	pod.Spec.SchedulerName = "none"
	create := func(m offload.Mode) bool {
		p, err := core.Pods(string(m)).Create(b.Context(), pod, metav1.CreateOptions{})
		return err == nil && (p.Spec.NodeSelector == nil) == (m == offload.Never)
	}
	for _, m := range modes {
		_, err := core.Namespaces().Create(b.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
			Name: string(m), Labels: map[string]string{offload.LabelRun: string(m)},
		}}, metav1.CreateOptions{})
		c.Must(err)
		c.Await("the namespace admits pods", func() bool { return create(m) })
	}
	times := map[offload.Mode][]float64{}
	for range 300 {
		for _, m := range modes {
			begin := time.Now()
			if !create(m) {
				b.Fatalf("run=%s: the pod is refused, or has the wrong selector", m)
			}
			times[m] = append(times[m], 1000*time.Since(begin).Seconds())
		}
	}
	plain := figures.Median(times[offload.Never])
	for _, m := range modes[1:] {
		own := figures.Median(times[m])
		report.Goal(b, "create a pod, run="+string(m), fmt.Sprintf("%.1f ms", own), fmt.Sprintf("%.1f ms", plain),
			"at most 10 ms more", own-plain <= 10)
	}
	c.Must(report.Write("../../../.dev/bench-webhook.json"))
}
