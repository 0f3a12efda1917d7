package status

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// rejections are the reasons why a pod can never run on Nomad.
var rejections = []string{pass.ReasonUnsupported, pass.ReasonTooLarge, pass.ReasonJobRejected, pass.ReasonNodePorts}

// InitMetrics creates a node's metric series with the value 0. Otherwise, rate() would miss their first increase.
func InitMetrics(node string) {
	metrics.PodStart.WithLabelValues(node)
	metrics.ContainerRestarts.WithLabelValues(node)
	for _, step := range startSteps {
		metrics.PodStartStep.WithLabelValues(node, step)
	}
	for _, reason := range rejections {
		metrics.PodsRejected.WithLabelValues(node, reason)
	}
}

type counted struct {
	restarts int32
	rejected bool
}

// countChanges counts container restarts and pod rejections after a status patch. The next pass may still see the old
// status in the informer's cache. So countChanges remembers what it has counted, and counts nothing twice.
func (w *Writer) countChanges(pod *corev1.Pod, status *corev1.PodStatus) {
	node := w.VirtualNode(pod.Spec.NodeName)
	w.counts.Update(pod.UID, func(s *counted) {
		if before, now := max(s.restarts, restarts(&pod.Status)), restarts(status); now > before {
			s.restarts = now
			metrics.ContainerRestarts.WithLabelValues(node).Add(float64(now - before))
		}
		if reason := Rejection(status); reason != "" && !s.rejected && Rejection(&pod.Status) == "" {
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

// Rejection returns why a pod was rejected, or "".
func Rejection(status *corev1.PodStatus) string {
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
