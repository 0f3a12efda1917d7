package status

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Milestone is a point that a pod passes while it starts. The time from milestone m to milestone m+1 is called a step.
// startSteps has the names of the steps.
type Milestone int

// The milestones, in their order.
const (
	PodCreated Milestone = iota
	PodTranslated
	PodRegistered
	PodPlaced
	PodHasImage
	PodRunning
)

var (
	startSteps     = [PodRunning]string{"wait", "registration", "placement", "image", "start"}
	milestoneNames = [...]string{"created", "translated", "registered", "placed", "image ready", "running"}
)

// timeline records when a starting pod reaches each milestone. These times are exported as metrics and as one trace.
type timeline struct {
	// pod is the starting pod, or nil if the timeline must not be exported. There are two such cases: the timeline was
	// already exported, or an earlier nomad-kubelet process registered the job.
	pod *corev1.Pod
	// seen is the time of the first reconcile pass.
	seen time.Time
	// at[m] is the time when the pod reached milestone m, or zero if the pod has not reached it.
	at [PodRunning + 1]time.Time
}

// BeginTimeline begins measuring a pod's startup time. Only the first call has an effect.
func (w *Writer) BeginTimeline(pod *corev1.Pod) {
	w.timelines.Update(pod.UID, func(t *timeline) {
		if t.seen.IsZero() {
			t.pod, t.seen = pod, w.Clock.Now()
			// Kubernetes rounds creationTimestamp down to seconds, which would make the startup look slower. So add one
			// second, but do not go past the current time.
			t.at[PodCreated] = podtime.Earlier(t.seen, pod.CreationTimestamp.Add(time.Second))
		}
	})
}

// Reach records when a pod first reaches a milestone.
func (w *Writer) Reach(uid types.UID, m Milestone) {
	w.timelines.Update(uid, func(t *timeline) { t.at[m] = cmp.Or(t.at[m], w.Clock.Now()) })
}

// takeTimeline returns the timeline of a pod, and makes sure that it is not reported again.
func (w *Writer) takeTimeline(uid types.UID) (t timeline) {
	w.timelines.Update(uid, func(s *timeline) { t = *s; s.pod = nil })
	return t
}

// endTimeline exports the metrics and the trace of a pod's start, once the pod is no longer pending.
func (w *Writer) endTimeline(p *pass.Pass, status *corev1.PodStatus) {
	// Skip a pod that is being deleted, because Forget exports its trace later.
	if status.Phase == corev1.PodPending || p.Pod.DeletionTimestamp != nil {
		return
	}
	t, now := w.takeTimeline(p.Pod.UID), w.Clock.Now()
	if t.pod == nil {
		return
	}
	if p.Alloc == nil || t.at[PodPlaced].IsZero() || !slices.ContainsFunc(status.ContainerStatuses, hasRun) {
		w.trace(t, cmp.Or(status.Reason, string(status.Phase)))
		return
	}
	// Estimate when the images were ready: the time when the pull began, plus the pull's duration.
	pullBegan := t.at[PodPlaced]
	if registered := p.Marks.Registered; registered.After(pullBegan) {
		pullBegan = registered // the controller has replaced the pod's job, for example after a failed pull
	}
	t.at[PodHasImage] = cmp.Or(t.at[PodHasImage], podtime.Earlier(now, pullBegan.Add(p.Containers.PullTime(!p.HasInputs()))))
	t.at[PodRunning] = now
	node := w.VirtualNode(p.Pod.Spec.NodeName)
	metrics.PodStart.WithLabelValues(node).Observe(now.Sub(t.at[PodCreated]).Seconds())
	for m, step := range startSteps {
		t.at[m+1] = cmp.Or(t.at[m+1], t.at[m]) // a milestone can be missing, for example after a lost response
		metrics.PodStartStep.WithLabelValues(node, step).Observe(t.at[m+1].Sub(t.at[m]).Seconds())
	}
	w.trace(t, "", attribute.String("nomad.allocation.id", p.Alloc.ID), attribute.String("nomad.client", p.Alloc.NodeName))
}

func hasRun(s corev1.ContainerStatus) bool {
	ended := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
	return s.State.Running != nil || ended != nil && ended.StartedAt.Unix() > 0
}

// trace exports one span for the start of a pod, with a child for each step. failure is empty if the pod has started.
func (w *Writer) trace(t timeline, failure string, more ...attribute.KeyValue) {
	if t.pod == nil {
		return
	}
	tracer, end := otel.Tracer("nomad-kubelet"), cmp.Or(t.at[PodRunning], w.Clock.Now())
	ctx, root := tracer.Start(context.Background(), "start pod", trace.WithTimestamp(t.at[PodCreated]))
	defer root.End(trace.WithTimestamp(end))
	if !root.IsRecording() {
		return
	}
	root.SetAttributes(append(more,
		attribute.String("k8s.namespace.name", t.pod.Namespace), attribute.String("k8s.pod.name", t.pod.Name),
		attribute.String("k8s.pod.uid", string(t.pod.UID)), attribute.String("k8s.node.name", t.pod.Spec.NodeName),
		attribute.String("nomad.job.id", translate.JobID(w.Cluster, t.pod.UID)))...)
	if failure != "" {
		root.SetStatus(codes.Error, failure)
	}
	root.AddEvent("seen", trace.WithTimestamp(t.seen))
	for m, step := range startSteps {
		_, span := tracer.Start(ctx, step, trace.WithTimestamp(t.at[m]))
		span.End(trace.WithTimestamp(cmp.Or(t.at[m+1], end)))
		if t.at[m+1].IsZero() {
			return
		}
		root.AddEvent(milestoneNames[m+1], trace.WithTimestamp(t.at[m+1]))
	}
}

// rejections are the reasons why a pod can never run on Nomad.
var rejections = []string{
	pass.ReasonUnsupported, pass.ReasonTooLarge, pass.ReasonJobRejected, pass.ReasonNodePorts, pass.ReasonPolicy,
}

// InitMetrics creates a node's metric series with the value 0. Otherwise, rate() would miss their first increase.
func InitMetrics(node string) {
	metrics.PodStart.WithLabelValues(node)
	metrics.ContainerRestarts.WithLabelValues(node)
	for _, step := range startSteps {
		metrics.PodStartStep.WithLabelValues(node, step)
	}
	for _, reason := range rejections {
		metrics.PodsRejected.WithLabelValues(node, reason)
	}
}

type counted struct {
	restarts int32
	rejected bool
}

// countChanges counts container restarts and pod rejections after a status patch. The next pass may still see the old
// status in the informer's cache. So countChanges remembers what it has counted, and counts nothing twice.
func (w *Writer) countChanges(pod *corev1.Pod, status *corev1.PodStatus) {
	node := w.VirtualNode(pod.Spec.NodeName)
	w.counts.Update(pod.UID, func(s *counted) {
		if before, now := max(s.restarts, restarts(&pod.Status)), restarts(status); now > before {
			s.restarts = now
			metrics.ContainerRestarts.WithLabelValues(node).Add(float64(now - before))
		}
		if reason := Rejection(status); reason != "" && !s.rejected && Rejection(&pod.Status) == "" {
			s.rejected = true
			metrics.PodsRejected.WithLabelValues(node, reason).Inc()
		}
	})
}

func restarts(status *corev1.PodStatus) (n int32) {
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		n += s.RestartCount
	}
	return n
}

// Rejection returns why a pod was rejected, or "".
func Rejection(status *corev1.PodStatus) string {
	if slices.Contains(rejections, status.Reason) {
		return status.Reason
	}
	// A rejected pod that stays Pending has the reason in the state of a waiting container.
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		if w := s.State.Waiting; w != nil && slices.Contains(rejections, w.Reason) {
			return w.Reason
		}
	}
	return ""
}
