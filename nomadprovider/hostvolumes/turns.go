package hostvolumes

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
)

// The library's queues serve claims and volumes in the order of their arrival, and cannot be replaced. So they wait in
// our queues, in which namespaces take turns, and the library gets one at a time. It takes them from its informers, and
// tells its rate limiter how each has ended.

// job is a claim or a volume. key is that of the library: the UID of a claim, or the name of a volume.
type job struct{ namespace, key string }

func jobOf(x any) job {
	if pv, ok := x.(*corev1.PersistentVolume); ok {
		if ref := pv.Spec.ClaimRef; ref != nil {
			return job{ref.Namespace, pv.Name}
		}
		return job{key: pv.Name}
	}
	claim := x.(*corev1.PersistentVolumeClaim)
	return job{claim.Namespace, string(claim.UID)}
}

// turns is the informer that the library gets for one kind.
type turns struct {
	cache.SharedIndexInformer
	queue   workqueue.TypedRateLimitingInterface[job]
	library cache.ResourceEventHandler
}

func newTurns(informer cache.SharedIndexInformer) *turns {
	return &turns{SharedIndexInformer: informer, queue: fairqueue.New(fairqueue.Options[job]{
		Namespace: func(j job) string { return j.namespace }, MinDelay: minRetryDelay, MaxDelay: maxRetryDelay,
	})}
}

// AddEventHandlerWithResyncPeriod is how the library subscribes.
func (t *turns) AddEventHandlerWithResyncPeriod(
	library cache.ResourceEventHandler, period time.Duration,
) (cache.ResourceEventHandlerRegistration, error) {
	t.library = library
	add := func(x any) { t.queue.Add(jobOf(x)) }
	return t.SharedIndexInformer.AddEventHandlerWithResyncPeriod(
		cache.ResourceEventHandlerFuncs{AddFunc: add, UpdateFunc: func(_, x any) { add(x) }}, period)
}

// feed passes the jobs to the library until ctx ends.
func (t *turns) feed(ctx context.Context, o *outcomes) {
	context.AfterFunc(ctx, t.queue.ShutDown)
	for j, ended := t.queue.Get(); !ended; j, ended = t.queue.Get() {
		failed := o.expect(j.key)
		t.library.OnAdd(&metav1.ObjectMeta{Name: j.key, UID: types.UID(j.key)}, false) // it takes only the key
		select {
		case <-ctx.Done():
			return
		case again := <-failed:
			if again {
				t.queue.AddRateLimited(j)
			} else {
				t.queue.Forget(j)
			}
		}
		t.queue.Done(j)
	}
}

// outcomes is the library's rate limiter. After each job, it calls either When or Forget.
type outcomes struct {
	waiting sync.Map // a chan bool for each key
}

func (o *outcomes) expect(key string) (failed <-chan bool) {
	c := make(chan bool, 1)
	o.waiting.Store(key, c)
	return c
}

func (o *outcomes) report(key string, failed bool) {
	if c, ok := o.waiting.LoadAndDelete(key); ok {
		c.(chan bool) <- failed
	}
}

// When puts off the library's own retry, because [turns.feed] repeats the job.
func (o *outcomes) When(key string) time.Duration {
	o.report(key, true)
	return controller.DefaultResyncPeriod
}

func (o *outcomes) Forget(key string) { o.report(key, false) }

func (*outcomes) NumRequeues(string) int { return 0 }
