package status

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// The controller delays the first status update of a new pod. Most pods start within this delay, so they need only one
// status patch instead of two or three. The delay is longer when many pods start at once, because each start then takes
// longer.
const (
	firstReportDelay     = 2 * time.Second
	firstReportDelayLong = 10 * time.Second
	// manyStarts is the number of starting pods above which firstReportDelayLong applies.
	manyStarts = 16
)

// DelayFirst says that a pod is starting.
func (w *Writer) DelayFirst(uid types.UID) { w.starting.Swap(uid, struct{}{}) }

// EndDelay says that a pod is no longer starting.
func (w *Writer) EndDelay(uid types.UID) { w.starting.Forget(uid) }

// FirstDelay returns how much longer to delay the first status update of a new pod (see firstReportDelay). It returns
// 0 if a container has started or failed, or if Nomad cannot place the pod.
func (w *Writer) FirstDelay(p *pass.Pass) time.Duration {
	news := p.Entry.Unplaced != "" || p.Pod.Status.StartTime != nil || p.Containers.Any((*podview.Container).Attempted)
	delay := firstReportDelay
	if w.starting.Len() > manyStarts {
		delay = firstReportDelayLong
	}
	if left := p.Marks.Registered.Add(delay).Sub(w.Clock.Now()); left > 0 && !news {
		return left
	}
	w.starting.Forget(p.Pod.UID)
	return 0
}
