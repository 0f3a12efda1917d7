package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// awaitLimit is how long a test waits for a pod in the queue.
const awaitLimit = 10 * time.Second

// nextQueued waits for a pod in the queue, and takes it.
func (r *fixture) nextQueued(what string) types.UID {
	r.t.Helper()
	defer time.AfterFunc(awaitLimit, r.queue.ShutDown).Stop()
	uid, quit := r.queue.Get()
	if quit {
		r.t.Fatalf("no pod in the queue while waiting: %s", what)
	}
	r.queue.Done(uid)
	return uid
}

// waitUntil waits for a condition. It checks the condition after each pod in the queue. Every object that has been read
// puts one there.
func (r *fixture) waitUntil(what string, cond func() bool) {
	r.t.Helper()
	for !cond() {
		r.nextQueued(what)
	}
}

// wantQueued waits until the pod is in the queue.
func (r *fixture) wantQueued() {
	r.t.Helper()
	if uid := r.nextQueued("the end of a request"); uid != "u" {
		r.t.Errorf("pod %s is in the queue", uid)
	}
}

// waitForObjects waits until the objects that the pod refers to have been read.
func (r *fixture) waitForObjects(pod *corev1.Pod) {
	r.t.Helper()
	r.waitUntil("the pod's objects are read", func() bool { return r.objects.Watch(r.deliverer.runCtx, pod) })
}
