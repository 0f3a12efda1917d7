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
	// deleted is set when the watch has reported the deletion of the pod. The other fields in this block are set with
	// it: the pod's grace period, its namespace in Nomad, the driver of its containers, and whether it had ephemeral
	// containers.
	deleted      bool
	grace        *int64
	namespace    string
	driver       string
	hadEphemeral bool

	// status is the latest status. The informer returns it a moment later.
	status *corev1.PodStatus
	// registeredAt is when this process began to register the job. It is zero if an earlier process did.
	registeredAt time.Time
	// recreation is set while nothing of the pod has started; see recreate.go.
	recreation retry
	// endBy is the deadline for the remaining containers of a pod that ends without being deleted.
	endBy time.Time
	// stopBy is the deadline that the agent has for ending the containers, zero if it does not end them.
	stopBy time.Time
	// deadline is what the agent has of activeDeadlineSeconds. expired is set if the pod was still active at that time.
	deadline sentDeadline
	expired  bool

	// These maps are by task. done are the tasks that the agent knows not to wait for any longer. messages are the
	// termination messages of the last runs.
	startFailures map[string]uint64
	done          map[string]bool
	messages      map[string]translate.Message

	// projected is set when this process has written the job's Variable, from items. refreshAt is when a token in it
	// must be replaced. dirty is set if the Variable or the files may be out of date.
	projected bool
	dirty     bool
	items     []translate.Item
	refreshAt time.Time
	files     files

	// ephemeral is the state of the ephemeral containers in the last pass. ephemeralRetry is for those that could not
	// be started.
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
