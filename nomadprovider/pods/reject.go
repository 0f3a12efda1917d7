package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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

// jobWasRejected reports whether Nomad has rejected the job that this process made for the pod. Only a restart, which
// can bring another configuration, is worth another try.
func (sr *starter) jobWasRejected(pod *corev1.Pod) bool { return sr.invalidJobs.Get(pod.UID) }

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
