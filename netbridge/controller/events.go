package controller

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
)

// problemRecorder records an Event for each problem of an object. While the problem lasts, it does
// not repeat the Event. It is not safe for concurrent use.
type problemRecorder struct {
	recorder record.EventRecorder
	// reason is the value for the field Reason of each Event.
	reason string

	last map[problem]bool
}

type problem struct {
	uid     types.UID
	message string
}

// problems collects the errors that one reconcile of exports or imports finds in Services and Namespaces.
type problems struct {
	recorder *problemRecorder
	// current is false for a problem whose Event must wait for another pass.
	current map[problem]bool
	events  allowance
}

func (r *problemRecorder) begin() *problems {
	return &problems{recorder: r, current: map[problem]bool{}}
}

// add records an Event for err, unless the previous reconcile found the same error. It ignores a nil err.
func (p *problems) add(obj interface {
	runtime.Object
	metav1.Object
}, err error) {
	if err == nil {
		return
	}
	key := problem{obj.GetUID(), err.Error()}
	p.current[key] = p.recorder.last[key]
	if !p.current[key] && p.events.take(obj.GetNamespace()) {
		p.current[key] = true
		p.recorder.recorder.Event(obj, corev1.EventTypeWarning, p.recorder.reason, key.message)
	}
}

// end finishes a reconcile pass, and returns the number of problems. It saves the problems, so that the next pass does
// not repeat their Events.
func (p *problems) end() int {
	p.recorder.last = p.current
	return len(p.current)
}
