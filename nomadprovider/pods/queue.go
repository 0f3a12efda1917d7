package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
)

// newQueue returns the work queue. Urgent pods do not wait behind the others, such as all pods of a new leader. Each
// namespace leaves a fifth of the workers to the others, because a pass can take up to passTimeout.
func (c *Controller) newQueue() workqueue.TypedRateLimitingInterface[types.UID] {
	return fairqueue.New(fairqueue.Options[types.UID]{
		Name: "pods", Clock: c.Clock, Namespace: c.namespaceOf, Urgent: c.urgent, Share: c.Workers - c.Workers/5,
		MinDelay: 50 * time.Millisecond, MaxDelay: 30 * time.Second,
	})
}

// urgent reports whether somebody waits for the pod to start or to end.
func (c *Controller) urgent(uid types.UID) bool {
	pod := c.pods.get(uid)
	return pod != nil && (pod.Status.Phase == corev1.PodPending || pod.DeletionTimestamp != nil)
}

// namespaceOf returns "" if neither the pod nor its job is left.
func (c *Controller) namespaceOf(uid types.UID) string {
	if pod := c.pods.get(uid); pod != nil {
		return pod.Namespace
	}
	entry, _ := c.jobs.Get(uid)
	return fairqueue.NamespaceOfKey(entry.Job.Name)
}
