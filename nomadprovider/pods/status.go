package pods

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// facts collects the data that [translate.Status] needs besides the pod and the allocation.
func (c *Controller) facts(p *pass) translate.Facts {
	f := translate.Facts{
		Now:           c.Clock.Now(),
		StartFailures: map[string]uint64{},
		Backoff:       map[string]time.Duration{},
		Messages:      map[string]translate.Message{},
		Images:        map[string]string{},
		Starting:      map[string]bool{},
	}
	c.withState(p.pod.UID, func(s *podState) {
		f.Ephemeral = s.ephemeral
		if p.alloc != nil {
			f.Waiting = s.files.image.waiting
		}
	})
	if p.alloc == nil {
		return f
	}
	for _, e := range f.Ephemeral {
		if e.Alloc != nil {
			for task, r := range c.runsOf(e.Alloc) {
				f.Images[task] = r.Image
			}
		}
	}
	f.Addresses = c.addresses(p)
	runs := c.runsOf(p.alloc)
	f.Probes = probeStates(p, runs)
	for task, r := range runs {
		f.Starting[task] = r.Running() && r.Starting
		f.Images[task] = r.Image
	}
	c.withState(p.pod.UID, func(s *podState) {
		maps.Copy(f.Messages, s.messages)
		for task, ts := range p.alloc.TaskStates {
			if r := runs[task]; !r.Started.IsZero() {
				f.Backoff[task] = podruns.Backoff(r.Crashes)
				continue
			}
			if _, known := s.startFailures[task]; ts.StartedAt.IsZero() {
				s.startFailures[task] = ts.Restarts
			} else if !known {
				s.startFailures[task] = earlierStartFailures(p.pod, task, ts)
			}
			f.StartFailures[task] = s.startFailures[task]
		}
	})
	return f
}

// probeStates returns the results of the startup and readiness probes, by task. A container has no entry if the agent
// runs neither probe for it.
func probeStates(p *pass, runs map[string]agentapi.Run) map[string]translate.ProbeState {
	out := map[string]translate.ProbeState{}
	for _, ct := range containersOf(p.pod) {
		ct = translate.WithVMStartupProbe(p.pod, ct)
		if translate.ProbeRuns(ct.StartupProbe, p.driver) || translate.ProbeRuns(ct.ReadinessProbe, p.driver) {
			task := translate.TaskName(ct.Name)
			r := runs[task]
			out[task] = translate.ProbeState{Started: r.Running() && r.Passed, Ready: r.Running() && r.Ready}
		}
	}
	return out
}

func (c *Controller) addresses(p *pass) translate.Addresses {
	a := translate.Addresses{HostNetwork: p.profile.Network == translate.NetworkHost}
	if n := c.nodes[p.pod.Spec.NodeName]; n != nil {
		a.HostIP = n.HostIP(p.alloc.NodeID)
	}
	return a
}

// earlierStartFailures computes how often a container failed to start before this nomad-kubelet process began.
//
// Nomad's ts.Restarts includes failed starts, but RestartCount in the pod's status does not. So the result is the
// difference. The result is 0 if the task is not running, or has started again after the status was written.
func earlierStartFailures(pod *corev1.Pod, task string, ts *api.TaskState) uint64 {
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range list {
			st := &list[i]
			if translate.TaskName(st.Name) != task || ts.State != "running" {
				continue
			}
			if r := st.State.Running; r != nil && r.StartedAt.Unix() == ts.StartedAt.Unix() {
				return ts.Restarts - min(ts.Restarts, uint64(max(st.RestartCount, 0)))
			}
		}
	}
	return 0
}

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
func (c *Controller) patchStatus(ctx context.Context, p *pass, status corev1.PodStatus) error {
	pod := p.pod
	c.dropNewFields(&status)
	c.withState(pod.UID, func(s *podState) { s.status = &status })
	if equality.Semantic.DeepEqual(pod.Status, status) {
		return nil
	}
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
func (c *Controller) nomadAnnotations(p *pass, status *corev1.PodStatus) map[string]string {
	id := translate.AllocID(status)
	if id == "" || p.pod.Annotations[translate.AnnotationAllocation] == id {
		return nil
	}
	out := map[string]string{
		translate.AnnotationAllocation: id,
		translate.AnnotationJob:        translate.JobID(c.Cluster, p.pod.UID),
		translate.AnnotationUI:         strings.TrimSuffix(c.Nomad.Address(), "/") + "/ui/allocations/" + id,
	}
	if p.alloc != nil && p.alloc.ID == id {
		out[translate.AnnotationClient] = p.alloc.NodeName
	}
	// Set a low deletion cost, so that pods on Nomad are removed first. A ReplicaSet that scales down deletes the pods
	// with the lowest cost first (KEP-2255).
	owner := metav1.GetControllerOf(p.pod)
	if owner != nil && owner.Kind == "ReplicaSet" && p.pod.Annotations[corev1.PodDeletionCost] == "" {
		out[corev1.PodDeletionCost] = "-100"
	}
	return out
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
func (c *Controller) fail(ctx context.Context, p *pass, reason, message string) error {
	return c.patchStatus(ctx, p, translate.FailedStatus(p.pod, p.alloc, reason, truncate(message, 2000), c.facts(p)))
}
