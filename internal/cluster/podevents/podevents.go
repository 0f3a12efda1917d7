// Package podevents records the events of pods, and drops those that only repeat what the pod was last told.
package podevents

import (
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
)

// Topic is a subject on which a pod has one current message.
type Topic int

// The values of Topic.
const (
	// Mount is about the volumes and files of the pod.
	Mount Topic = iota
	// Client is about the pod's Nomad client, or the lack of one.
	Client
	// Sync is the error of the last pass.
	Sync
	topics
)

// maxMessage keeps an event below the API server's limit of 1 KiB.
const maxMessage = 900

// Recorder remembers the last message of each pod and topic.
type Recorder struct {
	events record.EventRecorder
	mu     sync.Mutex
	last   map[types.UID][topics]string
}

// New returns a Recorder that passes new events on.
func New(events record.EventRecorder) *Recorder {
	return &Recorder{events: events, last: map[types.UID][topics]string{}}
}

func (r *Recorder) swap(pod types.UID, topic Topic, message string) (old string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.last[pod]
	if old, last[topic] = last[topic], message; last == [topics]string{} {
		delete(r.last, pod)
	} else {
		r.last[pod] = last
	}
	return old
}

// Event records an event, unless the last one of the topic had the same message.
func (r *Recorder) Event(pod *corev1.Pod, topic Topic, kind, reason, message string) {
	if r.swap(pod.UID, topic, message) == message {
		return
	}
	if len(message) > maxMessage {
		message = message[:maxMessage] + " ..."
	}
	r.events.Event(pod, kind, reason, message)
}

// FailedMount is [Recorder.Event] for the kubelet's event of that name.
func (r *Recorder) FailedMount(pod *corev1.Pod, message string) {
	r.Event(pod, Mount, corev1.EventTypeWarning, "FailedMount", message)
}

// Clear lets the next event of a topic through, whatever it says.
func (r *Recorder) Clear(pod types.UID, topic Topic) { r.swap(pod, topic, "") }

// Forget deletes the messages of a pod.
func (r *Recorder) Forget(pod types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.last, pod)
}
