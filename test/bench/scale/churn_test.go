package scale

import (
	"flag"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var (
	churnTime  = flag.Duration("churn", time.Hour, "how long BenchmarkChurn replaces pods")
	churnPause = flag.Duration("pause", 400*time.Millisecond, "time between two replacements")
)

// BenchmarkChurn replaces 100 pods, one after the other. Each fifth pod has a Nomad Variable.
func BenchmarkChurn(b *testing.B) {
	const size, samples = 100, 6
	f, report := newFleet(b, 7), figures.New(*strict)
	name := metav1.ObjectMeta{Name: firstLayout}
	_, err := f.Kube.NodeV1().RuntimeClasses().Create(b.Context(),
		&nodev1.RuntimeClass{ObjectMeta: name, Handler: firstLayout}, metav1.CreateOptions{})
	f.Must(err)
	_, err = f.Kube.CoreV1().Secrets(testbed.Namespace).Create(b.Context(),
		&corev1.Secret{ObjectMeta: name, StringData: map[string]string{"KEY": "value"}}, metav1.CreateOptions{})
	f.Must(err)
	var running []*corev1.Pod
	add := func() {
		p := f.pod()
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{
			{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: name.Name}}},
		}
		if f.created%5 == 0 {
			p.Spec.RuntimeClassName = &name.Name
		}
		f.Run(p)
		running = append(running, p)
	}
	for range size {
		add()
	}
	series, tick := map[string][]float64{}, time.Tick(*churnPause)
	for range samples {
		for end := time.Now().Add(*churnTime / samples); time.Now().Before(end); <-tick {
			f.Must(f.Kube.CoreV1().Pods(testbed.Namespace).Delete(b.Context(), running[0].Name, metav1.DeleteOptions{}))
			running = running[1:]
			add()
		}
		time.Sleep(5 * time.Second) // for the last deletions
		jobs, _, err := f.Nomad.Jobs().List(nil)
		f.Must(err)
		variables, _, err := f.Nomad.Variables().List(nil)
		f.Must(err)
		for figure, value := range map[string]float64{
			"jobs": float64(len(jobs)), "Variables": float64(len(variables)), "goroutines": f.metric("go_goroutines"),
			"live heap, MB": f.liveHeap() / 1e6, "resident memory, MB": float64(f.megabytes(devcluster.NomadKubelet)),
		} {
			series[figure] = append(series[figure], value)
		}
		fmt.Println(f.created-size, "pods replaced:", series)
	}
	// With the default flags, the first half fills client-go's caches of events, which hold 4,096 entries.
	for figure, values := range series {
		report.Goal(b, figure, fmt.Sprintf("%.1f", values), "", "at most 10 % more in the second half",
			values[0] > 0 && values[samples-1] <= 1.1*values[samples/2-1])
	}
	f.Must(report.Write("../../../.dev/bench-churn.json"))
}
