package pods

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// dropNewFields removes the fields of a status that the API server does not know. The server would drop them, and each
// pass would then patch the status again.
func (c *Controller) dropNewFields(s *corev1.PodStatus) {
	if c.APIServer == nil || c.APIServer.AtLeast(version.MajorMinor(1, 34)) {
		return
	}
	*s = *s.DeepCopy() // the status can share its lists with the informer's cache
	s.ObservedGeneration = 0
	for i := range s.Conditions {
		s.Conditions[i].ObservedGeneration = 0
	}
	if c.APIServer.AtLeast(version.MajorMinor(1, 33)) {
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

// patchStatus updates the pod's status if the status has changed. Like the kubelet's status manager, it sends a
// strategic merge patch. This preserves conditions and metadata that other controllers have set.
func (c *Controller) patchStatus(ctx context.Context, p *pass.Pass, status corev1.PodStatus) error {
	pod := p.Pod
	status = p.WithoutOldWithdrawal(status)
	c.dropNewFields(&status)
	if equality.Semantic.DeepEqual(pod.Status, status) {
		c.statuses.swap(pod.UID, &pod.Status) // saves the memory of a copy
		return nil
	}
	c.statuses.swap(pod.UID, &status)
	// Send the annotations together with the status, to avoid a second request.
	patch, err := statusPatch(pod, status, c.nomadAnnotations(p, &status))
	if err != nil {
		return fmt.Errorf("create a status patch for pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	_, err = c.AsNode[pod.Spec.NodeName].CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name,
		types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) && c.pod(pod.UID) == nil {
		return nil // the pod has been deleted
	}
	if err != nil {
		return fmt.Errorf("patch the status of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	c.recordContainerEvents(pod, &status)
	c.countChanges(pod, &status)
	c.endTimeline(p, &status)
	return nil
}

// nomadAnnotations returns annotations that show where the pod runs in Nomad. It returns nil if the pod already has
// them.
func (c *Controller) nomadAnnotations(p *pass.Pass, status *corev1.PodStatus) map[string]string {
	id := translate.AllocID(status)
	if id == "" || p.Pod.Annotations[translate.AnnotationAllocation] == id {
		return nil
	}
	out := map[string]string{
		translate.AnnotationAllocation: id,
		translate.AnnotationJob:        translate.JobID(c.Cluster, p.Pod.UID),
		translate.AnnotationUI:         strings.TrimSuffix(c.Nomad.Address(), "/") + "/ui/allocations/" + id,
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

// fail sets the pod's phase to Failed, which is final.
func (c *Controller) fail(ctx context.Context, p *pass.Pass, why pass.Cause) error {
	pod := *p.Pod
	if why.Reason == pass.ReasonLost { // a disruption, even if no container is left to stop
		c.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, why.Reason, why.Message)
		pod.Status = translate.DisruptedStatus(p.Pod, why.Reason, why.Message, p.Now)
	}
	message := pass.Truncate(why.Message, 2000)
	return c.patchStatus(ctx, p, translate.FailedStatus(&pod, p.Alloc, why.Reason, message, p.Facts()))
}
