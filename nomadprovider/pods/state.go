package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// podState is what the controller remembers about a pod between reconcile passes. A restart of nomad-kubelet loses
// this state. The loss is harmless: the controller repeats some work, or reports a less precise message.
type podState struct {
	// deleted is true after the watch has reported the deletion of the pod.
	deleted bool
	// grace is the grace period of the deleted pod, in seconds.
	grace *int64
	// namespace is the Nomad namespace of the deleted pod.
	namespace string
	// driver is the Nomad task driver of the deleted pod.
	driver string
	// hadEphemeral is true if the deleted pod had ephemeral containers.
	hadEphemeral bool

	// status is the latest computed status. It can be newer than the status in the informer's cache.
	status *corev1.PodStatus
	// registeredAt is when this process began to register the job. It is zero if an earlier process registered it.
	registeredAt time.Time
	timeline     timeline
	// restarts is the number of the pod's restarts that the metrics have already counted.
	restarts int32
	// rejected is true if the metrics have already counted the pod's rejection.
	rejected bool
	// jobRetry is the back-off for replacing a job that failed to start; see recreate.go.
	jobRetry retry
	// endBy is when the pod's remaining containers, such as sidecars, are killed. It is zero until the main containers
	// have ended or activeDeadlineSeconds has expired.
	endBy time.Time
	// stopBy is the deadline in the last [Agents.Stop] request, or zero if there was no request.
	stopBy time.Time
	// deadline is the time at which the pod's activeDeadlineSeconds expires, as last sent to the agent.
	deadline sentDeadline
	// expired is true if the pod has exceeded activeDeadlineSeconds.
	expired bool
	// stopFailed is when the agent first failed to take a request to stop the containers, or zero.
	stopFailed time.Time
	// disruption is why the pod must end. It can be newer than the status in the informer's cache.
	disruption disruption
	// shortage is the message for the pod's eviction from a client with disk pressure, or empty; see pressure.go.
	shortage string
	// clientEvent is the message of the last event about the state of the pod's client.
	clientEvent string
	// syncError is the error of the last pass, or empty.
	syncError string
	// withdrawn is the CreateIndex of the last job that was purged before Nomad placed it; see seats.go.
	withdrawn uint64
	// refusedAt is when the client of the pod's Node first refused the pod, or zero; see refused.go.
	refusedAt time.Time

	// done is the set of task names and Docker IDs that [Controller.reportDone] has already sent to the agent.
	done map[string]bool
	// outputs has the termination messages that come from a container's output, by task name.
	outputs map[string]output
	// exitPending is since when the details of an exit are missing, or zero; see records.go.
	exitPending time.Time

	// annotations has those of the pod's annotations that [Controller.recordIgnored] has seen.
	annotations map[string]string
	// projected is true after this process has brought the job's Nomad Variable up to date.
	projected bool
	// dirty is true if the job's Variable or the pod's files might be out of date.
	dirty bool
	// items lists the keys of the job's Variable, and the source of each value.
	items []translate.Item
	// refreshAt is when the Variable or the files must be updated next, for example to replace a token.
	refreshAt time.Time
	files     files

	// ephemeral is the state of the ephemeral containers in the last reconcile pass.
	ephemeral map[string]translate.EphemeralFacts
	// ephemeralRetry has the back-off of each ephemeral container that failed to start.
	ephemeralRetry map[string]retry
}

// withState calls f with the state of a pod, under the lock.
func (c *Controller) withState(uid types.UID, f func(*podState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.state[uid]
	if s == nil {
		s = &podState{done: map[string]bool{}, outputs: map[string]output{}}
		c.state[uid] = s
	}
	f(s)
}

// forget deletes everything that the controller knows of a pod.
func (c *Controller) forget(uid types.UID) {
	c.trace(c.takeTimeline(uid), "Deleted")
	c.mu.Lock()
	if s := c.state[uid]; s != nil && s.files.cancel != nil {
		s.files.cancel()
	}
	delete(c.state, uid)
	delete(c.starting, uid)
	c.mu.Unlock()
	c.admissions.Delete(uid)
	c.releaseClaims(uid)
	c.objects.Release(uid)
	c.probes.forget(uid)
	c.queue.Forget(uid)
}
