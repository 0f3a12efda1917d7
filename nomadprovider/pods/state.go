package pods

import (
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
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
	admissions    perPod[jobRecord]                 // admitted.go
	annotated     perPod[map[string]string]         // admitted.go: the annotations that it has seen
	registrations perPod[time.Time]                 // start.go: when this process began to register the job
	starting      perPod[struct{}]                  // start.go: the pods whose first status is delayed
	invalidJobs   perPod[bool]                      // reject.go
	avoided       perPod[*[]string]                 // room.go: the clients that the job avoids
	withdrawals   perPod[uint64]                    // seats.go: the CreateIndex of a job that never ran
	machineTypes  perPod[machineType]               // machinetype.go
	evaluations   perPod[evaluation]                // unplaced.go, start.go
	retries       perPod[map[string]retry]          // recreate.go: by job ID
	projections   perPod[projected]                 // projection.go
	files         perPod[files]                     // files.go
	repeats       perPod[repeatRequest]             // restart.go
	replaced      perPod[map[string]string]         // restart.go: by task, the Docker ID that Nomad was asked to stop
	sizes         perPod[allocatedSize]             // resize.go
	growths       perPod[growthJob]                 // growth.go
	outputs       perPod[map[string]podview.Output] // messages.go: by task
	pendingExits  perPod[time.Time]                 // view.go: since when the details of an exit are missing
	expired       perPod[bool]                      // deadline.go: activeDeadlineSeconds is exceeded
	shortages     perPod[string]                    // pressure.go: the message for the pod's eviction
	disruptions   perPod[pass.Disruption]           // disruption.go: it can be newer than the cached status
	lostJobs      perPod[lostJob]                   // lostjob.go
	unrecorded    perPod[time.Time]                 // vanished.go: since when the agent has no record
	silences      perPod[silence]                   // silent.go
	endings       perPod[ending]                    // grace.go
	statuses      perPod[*corev1.PodStatus]         // status.go: it can be newer than the cached status
	counts        perPod[counted]                   // metrics.go
	timelines     perPod[timeline]                  // timeline.go
	deletions     perPod[deletion]                  // delete.go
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
		&c.evaluations, &c.repeats, &c.replaced, &c.sizes, &c.growths, &c.admissions, &c.annotated, &c.registrations,
		&c.starting, &c.avoided, &c.withdrawals, &c.retries, &c.projections, &c.files, &c.outputs, &c.pendingExits,
		&c.expired, &c.shortages, &c.disruptions, &c.endings, &c.statuses, &c.counts, &c.timelines, &c.deletions,
		&c.invalidJobs, &c.lostJobs, &c.unrecorded, &c.silences, &c.machineTypes, c.probes,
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
