// Package fairqueue has a work queue in which namespaces take turns, so that the items of one do not delay the others.
package fairqueue

import (
	"cmp"
	"math"
	"strings"
	"time"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"
)

// Options configure a queue. Only Namespace is required. The queue calls the functions with its lock held.
type Options[T comparable] struct {
	// Name is the label of the queue's metrics. Without it, there are none.
	Name      string
	Namespace func(T) string
	// Urgent items do not wait behind the others. Both kinds take turns, so that neither starves.
	Urgent func(T) bool
	// Share is how many items of one namespace can be in progress. 0 means any number.
	Share int
	// The delay after an item's failure doubles from MinDelay to MaxDelay.
	MinDelay, MaxDelay time.Duration
	Clock              clock.WithTicker
}

// New returns a queue. The next item is from the namespace with the fewest in progress. A worker must call Get again
// after Done, because no other worker is woken for the item that had to wait for its namespace's share. Len leaves out
// such items.
func New[T comparable](o Options[T]) workqueue.TypedRateLimitingInterface[T] {
	o.Share = cmp.Or(o.Share, math.MaxInt)
	order := newOrder(o)
	plain := workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[T]{Name: o.Name, Clock: o.Clock, Queue: order})
	delaying := workqueue.NewTypedDelayingQueueWithConfig(
		workqueue.TypedDelayingQueueConfig[T]{Name: o.Name, Clock: o.Clock, Queue: queue[T]{plain, order}})
	return workqueue.NewTypedRateLimitingQueueWithConfig(
		workqueue.NewTypedItemExponentialFailureRateLimiter[T](o.MinDelay, o.MaxDelay),
		workqueue.TypedRateLimitingQueueConfig[T]{DelayingQueue: delaying})
}

// NamespaceOfKey is [Options.Namespace] for keys of the form NAMESPACE/NAME.
func NamespaceOfKey(key string) string {
	namespace, _, _ := strings.Cut(key, "/")
	return namespace
}

// queue tells the order when an item is done.
type queue[T comparable] struct {
	workqueue.TypedInterface[T]
	order *order[T]
}

func (q queue[T]) Done(item T) {
	q.order.done(item)
	q.TypedInterface.Done(item)
}
