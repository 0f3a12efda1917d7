package podview

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// ShortestGrace is the grace period of a forced deletion (pkg/kubelet/pod_workers.go).
const ShortestGrace = time.Second

// GracePeriod returns how long a pod's containers have to end: the period of its deletion, or else that of its spec.
// Without a pod, it is the default.
func GracePeriod(pod *corev1.Pod) time.Duration {
	var given *int64
	if pod != nil {
		given = cmp.Or(pod.DeletionGracePeriodSeconds, pod.Spec.TerminationGracePeriodSeconds)
	}
	s := ptr.Deref(given, corev1.DefaultTerminationGracePeriodSeconds)
	const longest = 100 * 365 * 24 * 3600 // prevents an overflow
	return max(time.Duration(min(max(s, 0), longest))*time.Second, ShortestGrace)
}
