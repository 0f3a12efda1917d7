package pods

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// rejections are the reasons why a pod can never run on Nomad.
var rejections = []string{reasonUnsupported, reasonTooLarge, reasonJobRejected, reasonNodePorts}

// initMetrics creates a node's metric series with the value 0. Otherwise, rate() would miss their first increase.
func initMetrics(node string) {
	metrics.PodStart.WithLabelValues(node)
	metrics.ContainerRestarts.WithLabelValues(node)
	for _, step := range startSteps {
		metrics.PodStartStep.WithLabelValues(node, step)
	}
	for _, reason := range rejections {
		metrics.PodsRejected.WithLabelValues(node, reason)
	}
}

// virtualNode returns the name under which the metrics count the pods of a Node. The Nodes of single clients share one
// name, so that the number of series does not grow with the clients.
func (c *Controller) virtualNode(node string) string {
	if n := c.nodes[node]; n != nil {
		return cmp.Or(n.Profile().VirtualNode, node)
	}
	return node
}

// FollowsNomad reports whether the cache of jobs and allocations is currently up to date.
func (c *Controller) FollowsNomad() bool { return c.jobs.Err() == nil }

// Collect reports the gauges of pods.
func (c *Controller) Collect(s metrics.Scrape) {
	c.mu.Lock()
	guarding := c.Clock.Since(c.guard.since) < c.OrphanGuard
	c.mu.Unlock()
	listed, backlog := c.Progress()
	s.SetBool(metrics.Synced, listed)
	s.Set(metrics.Backlog, float64(backlog))
	s.SetBool(metrics.OrphanGuard, guarding)

	byVirtualNode := map[string][]*corev1.Pod{}
	for node := range c.nodes {
		name := c.virtualNode(node)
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

type counted struct {
	restarts int32
	rejected bool
}

// countChanges counts container restarts and pod rejections after a status patch. The next pass may still see the old
// status in the informer's cache. So countChanges remembers what it has counted, and counts nothing twice.
func (c *Controller) countChanges(pod *corev1.Pod, status *corev1.PodStatus) {
	node := c.virtualNode(pod.Spec.NodeName)
	c.counts.update(pod.UID, func(s *counted) {
		if before, now := max(s.restarts, restarts(&pod.Status)), restarts(status); now > before {
			s.restarts = now
			metrics.ContainerRestarts.WithLabelValues(node).Add(float64(now - before))
		}
		if reason := rejection(status); reason != "" && !s.rejected && rejection(&pod.Status) == "" {
			s.rejected = true
			metrics.PodsRejected.WithLabelValues(node, reason).Inc()
		}
	})
}

func restarts(status *corev1.PodStatus) (n int32) {
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		n += s.RestartCount
	}
	return n
}

// rejection returns why a pod was rejected, or "".
func rejection(status *corev1.PodStatus) string {
	if slices.Contains(rejections, status.Reason) {
		return status.Reason
	}
	// A rejected pod that stays Pending has the reason in the state of a waiting container.
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		if w := s.State.Waiting; w != nil && slices.Contains(rejections, w.Reason) {
			return w.Reason
		}
	}
	return ""
}
