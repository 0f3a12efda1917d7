package pods

import (
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// perPod is what one step of a pass remembers about each pod. A restart of nomad-kubelet loses it. That is harmless:
// the step repeats some work, or reports a less precise message.
type perPod[T any] struct {
	mu   sync.Mutex
	pods map[types.UID]T
}

func (m *perPod[T]) get(uid types.UID) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pods[uid]
}

// update changes a pod's value under the lock, and returns the result.
func (m *perPod[T]) update(uid types.UID, change func(*T)) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pods == nil {
		m.pods = map[types.UID]T{}
	}
	value := m.pods[uid]
	change(&value)
	m.pods[uid] = value
	return value
}

func (m *perPod[T]) swap(uid types.UID, value T) (old T) {
	m.update(uid, func(v *T) { old, *v = *v, value })
	return old
}

func (m *perPod[T]) forget(uid types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pods, uid)
}

func (m *perPod[T]) len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.pods)
}

// with returns a copy of a map with one more value. A stored map never changes, because it is read without the lock.
func with[V any](m map[string]V, key string, value V) map[string]V {
	out := make(map[string]V, len(m)+1)
	maps.Copy(out, m)
	out[key] = value
	return out
}

// steps has the memory of each step. Only the named file writes it. Others may read it, or make the step start over.
type steps struct {
	marks       perPod[pass.Marks]
	admissions  perPod[jobRecord]         // admitted.go
	annotated   perPod[map[string]string] // admitted.go: the annotations that it has seen
	starting    perPod[struct{}]          // start.go: the pods whose first status is delayed
	invalidJobs perPod[bool]              // reject.go
	avoided     perPod[*[]string]         // room.go: the clients that the job avoids
	evaluations perPod[evaluation]        // unplaced.go, start.go
	retries     perPod[map[string]retry]  // recreate.go: by job ID
	projections perPod[projected]         // projection.go
	files       perPod[files]             // files.go
	repeats     perPod[repeatRequest]     // restart.go
	replaced    perPod[map[string]string] // restart.go: by task, the Docker ID that Nomad was asked to stop
	growths     perPod[growthJob]         // growth.go
	lostJobs    perPod[lostJob]           // lostjob.go
	silences    perPod[silence]           // silent.go
	endings     perPod[ending]            // grace.go
	statuses    perPod[*corev1.PodStatus] // status.go: it can be newer than the cached status
	counts      perPod[counted]           // metrics.go
	timelines   perPod[timeline]          // timeline.go
	deletions   perPod[deletion]          // delete.go
}

// forget deletes everything that the controller knows of a pod, unless the pod still holds claims.
func (c *Controller) forget(uid types.UID) {
	if _, held := c.Ledger.Get(uid); held {
		return
	}
	c.trace(c.takeTimeline(uid), "Deleted")
	if cancel := c.files.get(uid).cancel; cancel != nil {
		cancel()
	}
	c.claims.Forget(uid)
	for _, step := range []interface{ forget(types.UID) }{
		&c.marks, &c.evaluations, &c.repeats, &c.replaced, &c.growths, &c.admissions, &c.annotated,
		&c.starting, &c.avoided, &c.retries, &c.projections, &c.files,
		&c.endings, &c.statuses, &c.counts, &c.timelines, &c.deletions,
		&c.invalidJobs, &c.lostJobs, &c.silences, c.probes,
	} {
		step.forget(uid)
	}
	c.mu.Lock()
	delete(c.waiting, uid)
	c.mu.Unlock()
	c.sent.Forget(uid)
	c.once.Forget(uid)
	c.objects.Release(uid)
	c.queue.Forget(uid)
}
