package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// podState is what the controller remembers of a pod between passes. A restart loses it, which only causes repeated
// work or a less precise message.
type podState struct {
	// deleted is true after the watch has reported the deletion of the pod. The other fields in this block describe the
	// deleted pod: its grace period, Nomad namespace and driver, and whether it had ephemeral containers.
	deleted      bool
	grace        *int64
	namespace    string
	driver       string
	hadEphemeral bool

	// status is the latest computed status. It can be newer than the status in the informer's cache.
	status *corev1.PodStatus
	// registeredAt is when this process began to register the job. It is zero if an earlier process did.
	registeredAt time.Time
	// recreation is the back-off for replacing a job that failed to start; see recreate.go.
	recreation retry
	// endBy is the deadline for the remaining containers of a pod that ends without being deleted.
	endBy time.Time
	// stopBy is the deadline of the last Stop request to the agent, or zero if there was no request.
	stopBy time.Time
	// deadline is the activeDeadlineSeconds deadline that was sent to the agent. expired is true if the pod was still
	// active at its deadline.
	deadline sentDeadline
	expired  bool

	// The keys of these maps are task names. done has the tasks that reportDone has sent to the agent. messages has the
	// termination messages of the last runs.
	startFailures map[string]uint64
	done          map[string]bool
	messages      map[string]translate.Message

	// projected is true after this process has written items to the job's Variable. refreshAt is when the next update
	// is due, for example to replace a token. dirty is true if the Variable or the files might be out of date.
	projected bool
	dirty     bool
	items     []translate.Item
	refreshAt time.Time
	files     files

	// ephemeral is the state of the ephemeral containers in the last pass. ephemeralRetry has the back-off of each
	// ephemeral container that failed to start.
	ephemeral      map[string]translate.EphemeralFacts
	ephemeralRetry map[string]retry
}

// withState calls f with the state of a pod, under the lock.
func (c *Controller) withState(uid types.UID, f func(*podState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.state[uid]
	if s == nil {
		s = &podState{
			startFailures: map[string]uint64{}, done: map[string]bool{}, messages: map[string]translate.Message{},
		}
		c.state[uid] = s
	}
	f(s)
}

// forget deletes everything that the controller knows of a pod.
func (c *Controller) forget(uid types.UID) {
	c.mu.Lock()
	delete(c.state, uid)
	delete(c.starting, uid)
	c.mu.Unlock()
	c.releaseClaims(uid)
	c.objects.Release(uid)
	c.probes.forget(uid)
	c.queue.Forget(uid)
}
