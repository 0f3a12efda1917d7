package pods

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// Nomad does not migrate the allocations of pods (see translate.Job). It stops them only at the deadline of the drain.
// Until then, the controller evicts the pods as `kubectl drain` does.

const (
	reasonDrainBlocked = "DrainBlocked"
	// evictionRetry is the delay after a refused eviction.
	evictionRetry = 2 * time.Second
)

// drain evicts a pod if its client is being drained.
func (rn *runner) drain(ctx context.Context, p *pass.Pass) (retryAfter time.Duration) {
	if p.Alloc == nil || p.Alloc.ClientTerminalStatus() {
		return 0
	}
	pod := p.Pod
	client := &p.Client
	if !client.Draining {
		return 0
	}
	if owner := metav1.GetControllerOf(pod); owner != nil && owner.Kind == "Job" {
		rn.once.Event(pod, podevents.Client, corev1.EventTypeNormal, reasonDrainBlocked, fmt.Sprintf(
			"The drain of Nomad client %s waits for the pod to finish, at most until its deadline", client.Name))
		return 0
	}
	switch err := rn.asNode.Evict(ctx, pod); {
	case err == nil:
		rn.once.Event(pod, podevents.Client, corev1.EventTypeNormal, pass.ReasonDrained,
			"Evicted: Nomad client "+client.Name+" is being drained")
	case !apierrors.IsNotFound(err):
		rn.once.Event(pod, podevents.Client, corev1.EventTypeWarning, reasonDrainBlocked,
			fmt.Sprintf("The drain of Nomad client %s cannot evict the pod: %s", client.Name, refusal(err)))
		return evictionRetry
	}
	return 0
}

// refusal returns why the API server has refused an eviction. The cause names the PodDisruptionBudget.
func refusal(err error) string {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if ok && status.ErrStatus.Details != nil && len(status.ErrStatus.Details.Causes) > 0 {
		return status.ErrStatus.Details.Causes[0].Message
	}
	return err.Error()
}
