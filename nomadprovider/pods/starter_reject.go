package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
)

// portRetry is how often a pod that waits for a host port tries again.
const portRetry = 10 * time.Second

// replacedAtOnce reports whether the pod's owner may answer its failure with an equal pod, without a delay and without
// an end. A Job has both. Its pods must fail, or else a CronJob would pile up Jobs that never end.
func replacedAtOnce(pod *corev1.Pod) bool {
	return len(pod.OwnerReferences) > 0 && !controlledBy(pod, "batch/v1", "Job")
}

func controlledBy(pod *corev1.Pod, apiVersion, kind string) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.APIVersion == apiVersion && owner.Kind == kind
}

// reject fails a pod that has no job and cannot get one. If its owner would flood the cluster with replacements, the
// pod stays Pending instead.
func (sr *starter) reject(ctx context.Context, p *pass.Pass, reason, message string) error {
	if status.Rejection(&p.Pod.Status) != reason {
		sr.recorder.Event(p.Pod, corev1.EventTypeWarning, reason, pass.Truncate(message, 1000))
	}
	if replacedAtOnce(p.Pod) {
		return sr.status.ReportWaiting(ctx, p, reason, pass.Truncate(message, 2000))
	}
	return sr.status.Fail(ctx, p, pass.Because(reason, message))
}

// rejectPorts rejects a pod whose host port is in use. The pod of a StatefulSet fails after a delay, because
// Kubernetes' conformance suite requires its replacement. A StatefulSet leaves no failed pods behind.
func (sr *starter) rejectPorts(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	const message = "Pod was rejected: " + messagePorts
	if controlledBy(p.Pod, "apps/v1", "StatefulSet") && status.Rejection(&p.Pod.Status) == pass.ReasonNodePorts &&
		sr.clock.Since(p.Pod.CreationTimestamp.Time) >= portRetry {
		return 0, sr.status.Fail(ctx, p, pass.Because(pass.ReasonNodePorts, message))
	}
	return portRetry, sr.reject(ctx, p, pass.ReasonNodePorts, message)
}

// rejectJob rejects a pod whose job Nomad finds invalid. The pod gives up its room and its claims.
func (sr *starter) rejectJob(ctx context.Context, p *pass.Pass, cause error) error {
	sr.status.EndDelay(p.Pod.UID)
	if err := sr.reject(ctx, p, pass.ReasonJobRejected, "Nomad rejected the pod's job: "+cause.Error()); err != nil {
		return err
	}
	sr.invalidJobs.Swap(p.Pod.UID, true)
	sr.placer.releaseSeat(p.Pod.UID)
	sr.ledger.Cancel(p.Pod.UID)
	return nil
}

// Like the kubelet (pkg/kubelet/lifecycle/predicate.go), this package rejects a pod whose host port is in use. The
// check is needed because a pod that sets spec.nodeName bypasses kube-scheduler. Nomad's own check is not enough: on a
// client with two addresses, Nomad can assign the same port twice (nomad/structs/network.go, AssignPorts).
//
// A lack of other resources, such as memory, is for Nomad to find; see placer_room.go.

const (
	// byHostPort is the name of the informer index that finds pods by host port.
	byHostPort = "hostPort"

	// messagePorts is the message with which the kubelet rejects a pod whose host port is in use.
	messagePorts = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
)

// hostPorts returns the keys of a pod in the index byHostPort.
func hostPorts(pod *corev1.Pod) (keys []string) {
	for _, port := range podfit.HostPorts(pod) {
		keys = append(keys, port.String())
	}
	return keys
}

// portsTaken reports whether another pod on the node uses one of this pod's host ports. The other pod counts only if it
// was created earlier or already has a job.
func (sr *starter) portsTaken(pod *corev1.Pod) bool {
	for _, port := range hostPorts(pod) {
		others, _ := sr.pods.informerOf[pod.Spec.NodeName].GetIndexer().ByIndex(byHostPort, port) // the index exists
		for _, o := range others {
			other := o.(*corev1.Pod)
			if other.UID == pod.UID || other.Spec.NodeName != pod.Spec.NodeName || finished(other) {
				continue
			}
			reason := status.Rejection(&other.Status)
			mayStart := reason == "" || reason == pass.ReasonNodePorts
			if _, registered := sr.jobs.Get(other.UID); registered || mayStart && createdBefore(other, pod) {
				return true
			}
		}
	}
	return false
}

func createdBefore(a, b *corev1.Pod) bool {
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Before(&b.CreationTimestamp)
	}
	return a.UID < b.UID
}
