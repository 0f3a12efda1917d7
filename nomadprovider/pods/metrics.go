package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// FollowsNomad reports whether the cache of jobs and allocations is currently up to date.
func (c *Controller) FollowsNomad() bool { return c.jobs.Err() == nil }

// Collect reports the gauges of pods.
func (c *Controller) Collect(s metrics.Scrape) {
	listed, backlog := c.Progress()
	s.SetBool(metrics.Synced, listed)
	s.Set(metrics.Backlog, float64(backlog))
	s.SetBool(metrics.OrphanGuard, c.cleaner.Guarding())

	byVirtualNode := map[string][]*corev1.Pod{}
	for node := range c.pods.nodes {
		name := c.pods.virtualNode(node)
		byVirtualNode[name] = append(byVirtualNode[name], c.Pods(node)...)
	}
	for node, pods := range byVirtualNode {
		phases, unplaced := map[corev1.PodPhase]float64{}, map[string]float64{}
		for _, pod := range pods {
			phases[pod.Status.Phase]++
			if pod.Status.Phase != corev1.PodPending {
				continue
			}
			if entry, _ := c.jobs.Get(pod.UID); entry.Unplaced != "" {
				unplaced[translate.UnplacedKind(entry.Unplaced)]++
			}
		}
		for _, phase := range []corev1.PodPhase{corev1.PodPending, corev1.PodRunning, corev1.PodSucceeded, corev1.PodFailed} {
			s.Set(metrics.Pods, phases[phase], node, string(phase))
		}
		for _, kind := range translate.UnplacedKinds {
			s.Set(metrics.PodsUnplaced, unplaced[kind], node, kind)
		}
	}
}
