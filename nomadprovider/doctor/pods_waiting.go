package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// patience is how long a pod may wait without a reason in its status.
	patience = time.Minute
	// refusalAge is how long the report has a pod that has failed before its start. Kubernetes keeps it much longer.
	refusalAge = time.Hour

	failedPlacement = "FailedPlacement"
	describePod     = "run kubectl describe pod"
	seePending      = "see docs/operate/troubleshooting.md#a-pod-stays-pending"
)

// rejections are the reasons with which nomad-kubelet rejects a pod (nomadprovider/pods/internal/status).
var rejections = []string{
	"UnsupportedByNomad", "ProjectionTooLarge", "NomadRejectedJob", "NodePorts", "NetworkPolicyUnsupported",
}

// wantsNomad reports whether a pod without a Node asks for a virtual node, even if it lacks the toleration.
func wantsNomad(pod *corev1.Pod, nodes []podfit.Node, own site.Name) bool {
	owner, selector := metav1.GetControllerOfNoCopy(pod), pod.Spec.NodeSelector
	if pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil || owner != nil && owner.Kind == "DaemonSet" {
		return false
	}
	for key, value := range selector {
		if site.Of(selector) == own && (key == "type" && value == "virtual-kubelet" || strings.Contains(key, translate.Domain+"/")) {
			return true
		}
	}
	return slices.ContainsFunc(nodes, func(n podfit.Node) bool {
		return n.Awaited(pod) || n.HasNode(selector[corev1.LabelHostname])
	})
}

func (p podProblems) addUnbound(ctx context.Context, pod *corev1.Pod, nodes []podfit.Node, events *podEvents) {
	const what = "pods without a Node"
	switch f, why := podfit.Waits(pod, nodes), podfit.NotScheduled(pod); {
	case f != nil:
		p.add(pod, what, f.Field+": "+f.Problem, f.Fix)
	case why.Reason != "":
		text := why.Reason + ": " + why.Message
		if cause := events.ofClaims(ctx, pod); cause != "" {
			text = cause + "; " + text
		}
		p.add(pod, what, text, seePending)
	case events.cause(ctx, pod) != "": // kube-scheduler writes no condition while it waits for a volume
		p.add(pod, what, events.cause(ctx, pod), seePending)
	case time.Since(pod.CreationTimestamp.Time) <= patience:
	case pod.Spec.SchedulerName != corev1.DefaultSchedulerName:
		p.add(pod, what, "scheduler "+pod.Spec.SchedulerName+" has not placed them", "check their spec.schedulerName")
	default:
		p.add(pod, what, events.without("kube-scheduler has not placed them"), describePod)
	}
}

// addPending adds a pod that has a virtual Node, unless it only waits for its own containers or has just arrived.
func (p podProblems) addPending(ctx context.Context, pod *corev1.Pod, events *podEvents) {
	const what = "pods that wait for Nomad"
	if pod.Status.Phase != corev1.PodPending || pod.DeletionTimestamp != nil {
		return
	}
	unplaced, started := "", false
	for _, c := range pod.Status.Conditions {
		if c.Type == translate.ConditionPlaced && c.Status == corev1.ConditionFalse {
			unplaced = c.Message
		}
	}
	// The condition stays until the pod is placed, so another reason of a container is newer.
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		switch w := c.State.Waiting; {
		case c.State.Running != nil || c.LastTerminationState.Terminated != nil:
			started = true
		case w != nil && w.Message != "" && w.Message != unplaced:
			p.add(pod, what, w.Reason+": "+w.Message, seePending)
			return
		}
	}
	switch {
	case unplaced != "":
		p.add(pod, what, failedPlacement+": "+unplaced, seePending)
	case started:
	case events.cause(ctx, pod) != "":
		p.add(pod, what, events.cause(ctx, pod), seePending)
	case time.Since(arrival(pod)) <= patience:
	case pod.Status.StartTime == nil:
		p.add(pod, what, "nomad-kubelet has not started them", "check that their Node is Ready, and "+describePod)
	default:
		p.add(pod, what, events.without("ContainerCreating: for more than a minute"), describePod)
	}
}

// addRefused adds a failed pod if it was rejected, or if its client had no room. On the Node of a single client, such a
// pod does not wait.
func (p podProblems) addRefused(pod *corev1.Pod) {
	switch s := &pod.Status; {
	case time.Since(arrival(pod)) >= refusalAge:
	case s.Reason == failedPlacement || strings.HasPrefix(s.Reason, "OutOf"):
		p.add(pod, "pods that Nomad refused", s.Reason+": "+s.Message, seePending)
	case slices.Contains(rejections, s.Reason):
		p.add(pod, "rejected pods", s.Reason+": "+s.Message, "remove the cause, and create them again")
	}
}

// arrival returns when a pod got its Node.
func arrival(pod *corev1.Pod) time.Time {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled {
			return c.LastTransitionTime.Time
		}
	}
	return pod.CreationTimestamp.Time
}
