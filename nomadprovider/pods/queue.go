package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"
)

// newQueue returns the work queue. Urgent pods do not wait behind the others, such as all pods of a new leader.
func newQueue(clk clock.WithTicker, urgent func(types.UID) bool) workqueue.TypedRateLimitingInterface[types.UID] {
	const name = "pods"
	order := &lanes{urgent: urgent, fast: workqueue.DefaultQueue[types.UID](), slow: workqueue.DefaultQueue[types.UID]()}
	plain := workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[types.UID]{Name: name, Clock: clk, Queue: order})
	delaying := workqueue.NewTypedDelayingQueueWithConfig(
		workqueue.TypedDelayingQueueConfig[types.UID]{Name: name, Clock: clk, Queue: plain})
	return workqueue.NewTypedRateLimitingQueueWithConfig(
		workqueue.NewTypedItemExponentialFailureRateLimiter[types.UID](50*time.Millisecond, 30*time.Second),
		workqueue.TypedRateLimitingQueueConfig[types.UID]{DelayingQueue: delaying})
}

// urgent reports whether somebody waits for the pod to start or to end.
func (c *Controller) urgent(uid types.UID) bool {
	pod := c.pod(uid)
	return pod != nil && (pod.Status.Phase == corev1.PodPending || pod.DeletionTimestamp != nil)
}

// lanes implements [workqueue.Queue] with two queues that take turns, so that neither starves.
type lanes struct {
	urgent     func(types.UID) bool
	fast, slow workqueue.Queue[types.UID]
	wasFast    bool
}

func (l *lanes) Touch(types.UID) {}

func (l *lanes) Len() int { return l.fast.Len() + l.slow.Len() }

func (l *lanes) Push(uid types.UID) {
	if l.urgent(uid) {
		l.fast.Push(uid)
	} else {
		l.slow.Push(uid)
	}
}

func (l *lanes) Pop() types.UID {
	if l.wasFast = l.slow.Len() == 0 || l.fast.Len() > 0 && !l.wasFast; l.wasFast {
		return l.fast.Pop()
	}
	return l.slow.Pop()
}
