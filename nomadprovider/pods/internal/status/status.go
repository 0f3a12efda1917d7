// Package status writes the status of pods, and records the events, metrics and traces that follow from its changes.
package status

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Writer writes the status of pods. All exported fields but APIServer are required.
type Writer struct {
	AsNode connect.NodeClients
	// APIServer is the version of the API server. The default is the newest.
	APIServer             *version.Version
	Cluster, NomadAddress string
	Clock                 clock.PassiveClock
	Recorder              record.EventRecorder
	Once                  *podevents.Recorder
	// Pod returns nil for a deleted pod.
	Pod func(types.UID) *corev1.Pod
	// VirtualNode returns the name under which the metrics count the pods of a Node.
	VirtualNode func(node string) string

	statuses  perpod.Map[*corev1.PodStatus] // it can be newer than the cached status
	starting  perpod.Map[struct{}]          // the pods whose first status is delayed
	counts    perpod.Map[counted]
	timelines perpod.Map[timeline]
}

// Forget deletes what is known of a pod.
func (w *Writer) Forget(uid types.UID) {
	w.trace(w.takeTimeline(uid), "Deleted")
	w.statuses.Forget(uid)
	w.starting.Forget(uid)
	w.counts.Forget(uid)
	w.timelines.Forget(uid)
}

// Latest returns the status of a pod's last pass, or nil.
func (w *Writer) Latest(uid types.UID) *corev1.PodStatus { return w.statuses.Get(uid) }

// Patch updates the pod's status if the status has changed. Like the kubelet's status manager, it sends a
// strategic merge patch. This preserves conditions and metadata that other controllers have set.
func (w *Writer) Patch(ctx context.Context, p *pass.Pass, status corev1.PodStatus) error {
	pod := p.Pod
	status = p.WithoutOldWithdrawal(status)
	status.Conditions = withBoot(p, &status)
	w.dropNewFields(&status)
	lan := lanAnnotation(p)
	if lan == nil && equality.Semantic.DeepEqual(pod.Status, status) {
		w.statuses.Swap(pod.UID, &pod.Status) // saves the memory of a copy
		return nil
	}
	w.statuses.Swap(pod.UID, &status)
	// Send the annotations together with the status, to avoid a second request.
	patch, err := statusPatch(pod, status, labels.Merge(w.nomadAnnotations(p, &status), lan))
	if err != nil {
		return fmt.Errorf("create a status patch for pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	_, err = w.AsNode[pod.Spec.NodeName].CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name,
		types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) && w.Pod(pod.UID) == nil {
		return nil // the pod has been deleted
	}
	if err != nil {
		return fmt.Errorf("patch the status of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	w.recordContainerEvents(pod, &status)
	w.countChanges(pod, &status)
	w.endTimeline(p, &status)
	return nil
}

// dropNewFields removes the fields of a status that the API server does not know. The server would drop them, and each
// pass would then patch the status again.
func (w *Writer) dropNewFields(s *corev1.PodStatus) {
	if w.APIServer == nil || w.APIServer.AtLeast(version.MajorMinor(1, 34)) {
		return
	}
	*s = *s.DeepCopy() // the status can share its lists with the informer's cache
	s.ObservedGeneration = 0
	for i := range s.Conditions {
		s.Conditions[i].ObservedGeneration = 0
	}
	if w.APIServer.AtLeast(version.MajorMinor(1, 33)) {
		return
	}
	for _, list := range [][]corev1.ContainerStatus{
		s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses,
	} {
		for i := range list {
			list[i].Resources, list[i].AllocatedResources = nil, nil
		}
	}
}

// nomadAnnotations returns annotations that show where the pod runs in Nomad. It returns nil if the pod already has
// them.
func (w *Writer) nomadAnnotations(p *pass.Pass, status *corev1.PodStatus) map[string]string {
	id := translate.AllocID(status)
	if id == "" || p.Pod.Annotations[translate.AnnotationAllocation] == id {
		return nil
	}
	out := map[string]string{
		translate.AnnotationAllocation: id,
		translate.AnnotationJob:        translate.JobID(w.Cluster, p.Pod.UID),
		translate.AnnotationUI:         strings.TrimSuffix(w.NomadAddress, "/") + "/ui/allocations/" + id,
	}
	if p.Alloc != nil && p.Alloc.ID == id {
		out[translate.AnnotationClient] = p.Alloc.NodeName
	}
	// Set a low deletion cost, so that pods on Nomad are removed first. A ReplicaSet that scales down deletes the pods
	// with the lowest cost first (KEP-2255).
	owner := metav1.GetControllerOf(p.Pod)
	if owner != nil && owner.Kind == "ReplicaSet" && p.Pod.Annotations[corev1.PodDeletionCost] == "" {
		out[corev1.PodDeletionCost] = "-100"
	}
	return ifRoom(p.Pod, out)
}

// lanAnnotation returns nil unless a VM has a new address in its LAN. A restarted agent knows none at first.
func lanAnnotation(p *pass.Pass) map[string]string {
	for _, k := range p.Containers {
		if a := k.Run.LANAddress; a.Is4() && a.String() != p.Pod.Annotations[vmlan.Address] {
			return ifRoom(p.Pod, map[string]string{vmlan.Address: a.String()})
		}
	}
	return nil
}

// ifRoom returns our annotations for a pod, or nil if the pod's own ones leave no room for them. The API server limits
// the size of all together, and would refuse the status in the same patch.
func ifRoom(pod *corev1.Pod, ours map[string]string) map[string]string {
	if validation.ValidateAnnotationsSize(labels.Merge(pod.Annotations, ours)) != nil {
		return nil
	}
	return ours
}

func statusPatch(pod *corev1.Pod, status corev1.PodStatus, annotations map[string]string) ([]byte, error) {
	before, err := json.Marshal(corev1.Pod{Status: pod.Status})
	if err != nil {
		return nil, err
	}
	after, err := json.Marshal(corev1.Pod{
		// Include the UID, so that the API server rejects the patch if the pod was recreated with the same name.
		ObjectMeta: metav1.ObjectMeta{UID: pod.UID, Annotations: annotations},
		Status:     status,
	})
	if err != nil {
		return nil, err
	}
	return strategicpatch.CreateTwoWayMergePatch(before, after, corev1.Pod{})
}

// RecordWithdrawal writes why the pod's job is replaced. The patch has the whole condition, because that of an earlier
// job may be left only in the cache.
func (w *Writer) RecordWithdrawal(ctx context.Context, p *pass.Pass, why pass.Cause) error {
	base, pod := *p, *p.Pod
	base.Pod, pod.Status = &pod, p.WithoutOldWithdrawal(pod.Status)
	return w.Patch(ctx, &base, base.WithdrawnStatus(why))
}

// Fail sets the pod's phase to Failed, which is final.
func (w *Writer) Fail(ctx context.Context, p *pass.Pass, why pass.Cause) error {
	pod := *p.Pod
	if why.Reason == pass.ReasonLost { // a disruption, even if no container is left to stop
		w.Once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, why.Reason, why.Message)
		pod.Status = translate.DisruptedStatus(p.Pod, why.Reason, why.Message, p.Now)
	}
	message := pass.Truncate(why.Message, 2000)
	return w.Patch(ctx, p, translate.FailedStatus(&pod, p.Alloc, why.Reason, message, p.Facts()))
}

// ReportWaiting writes into the pod's status why the pod has no job yet.
func (w *Writer) ReportWaiting(ctx context.Context, p *pass.Pass, reason, message string) error {
	facts := p.Facts()
	facts.Waiting = &corev1.ContainerStateWaiting{Reason: reason, Message: message}
	return w.Patch(ctx, p, translate.Status(p.Pod, nil, facts))
}

// DeletePod deletes a pod. With a nil grace, the pod becomes Terminating for its own grace period.
func (w *Writer) DeletePod(ctx context.Context, pod *corev1.Pod, grace *int64) error {
	err := w.AsNode[pod.Spec.NodeName].CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: grace, Preconditions: &metav1.Preconditions{UID: &pod.UID},
	})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("remove pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return nil
}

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
