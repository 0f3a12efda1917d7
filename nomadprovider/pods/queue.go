package pods

import (
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// queue has the pods that need a pass, now or when the clients change.
type queue struct {
	workqueue.TypedRateLimitingInterface[types.UID]
	backlog backlog

	mu sync.Mutex
	// waiting has the pods that wait for a claim, or for a Nomad client with their host volume or with room.
	waiting map[types.UID]struct{}
}

// newQueue returns the work queue. Urgent pods do not wait behind the others, such as all pods of a new leader. Each
// namespace leaves a fifth of the workers to the others, because a pass can take up to pass.Timeout.
func newQueue(pods *podCache, jobOf func(types.UID) allocs.Job, clk clock.WithTicker, workers int) *queue {
	urgent := func(uid types.UID) bool { // somebody waits for the pod to start or to end
		pod := pods.get(uid)
		return pod != nil && (pod.Status.Phase == corev1.PodPending || pod.DeletionTimestamp != nil)
	}
	namespace := func(uid types.UID) string { // "" if neither the pod nor its job is left
		if pod := pods.get(uid); pod != nil {
			return pod.Namespace
		}
		return fairqueue.NamespaceOfKey(jobOf(uid).Name)
	}
	fair := fairqueue.New(fairqueue.Options[types.UID]{
		Name: "pods", Clock: clk, Namespace: namespace, Urgent: urgent, Share: workers - workers/5,
		MinDelay: 50 * time.Millisecond, MaxDelay: 30 * time.Second,
	})
	return &queue{TypedRateLimitingInterface: fair, waiting: map[types.UID]struct{}{}}
}

// waitForClients marks a pod as waiting for a suitable Nomad client, until the next [queue.requeueWaiting].
func (q *queue) waitForClients(uid types.UID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting[uid] = struct{}{}
}

func (q *queue) requeueWaiting() {
	q.mu.Lock()
	uids := slices.Collect(maps.Keys(q.waiting))
	clear(q.waiting)
	q.mu.Unlock()
	for _, uid := range uids {
		q.Add(uid)
	}
}

// drop deletes what is known of a pod that is gone.
func (q *queue) drop(uid types.UID) {
	q.mu.Lock()
	delete(q.waiting, uid)
	q.mu.Unlock()
	q.Forget(uid)
}

// backlog has the pods that a new leader has found and not checked yet. It serves only to show the progress.
type backlog struct {
	mu sync.Mutex
	// pods is true for a pod whose current pass does not count.
	pods map[types.UID]bool
}

func (b *backlog) fill(uids []types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pods = make(map[types.UID]bool, len(uids))
	for _, uid := range uids {
		b.pods[uid] = false
	}
}

// keep says that the current pass of a pod lacks an input, such as the agent's report.
func (b *backlog) keep(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.pods[uid]; ok {
		b.pods[uid] = true
	}
}

// passed records the end of a pass.
func (b *backlog) passed(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pods[uid] {
		b.pods[uid] = false
	} else {
		delete(b.pods, uid)
	}
}
