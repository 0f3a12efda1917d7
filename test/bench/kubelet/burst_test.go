package kubelet

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// BenchmarkPrePull measures how much of a pull of 20 seconds is left after the default wait of a burst.
func BenchmarkPrePull(b *testing.B) {
	c := bench{report: figures.New(*strict), Cluster: testbed.Up(b, devcluster.Options{
		PodNetwork: true, Burst: true,
		Configure: func(c *config.Config) {
			c.VirtualNodes[0].Burst = &config.Burst{NamespaceSelector: &metav1.LabelSelector{}}
		},
	})}
	newImage := c.registry(20 * time.Second)
	var missing, present []time.Duration
	for range *rounds {
		image := newImage()
		missing = append(missing, c.burst(image))
		present = append(present, c.burst(image))
	}
	c.ratio("10 burst pods whose image is missing, from the decision to Ready", 1.2, missing, present)
	c.Must(c.report.Write("../../../.dev/bench-prepull.json"))
}

// burst returns the time from the first decision until 10 pods are Ready.
func (c bench) burst(image string) time.Duration {
	c.clear()
	allowed, err := c.Kube.CoreV1().Pods(testbed.Namespace).
		Watch(c.TB.Context(), metav1.ListOptions{LabelSelector: caches.BurstLabel})
	c.Must(err)
	defer allowed.Stop()
	decided := make(chan time.Time, 1)
	go func() { <-allowed.ResultChan(); decided <- time.Now() }()
	var pods []*corev1.Pod
	for range 10 {
		pod := testbed.Pod("")
		pod.Spec.NodeSelector, pod.Spec.Containers[0].Image = map[string]string{"type": "virtual-kubelet"}, image
		pods = append(pods, pod)
	}
	return time.Now().Add(c.Run(pods...)).Sub(<-decided)
}
