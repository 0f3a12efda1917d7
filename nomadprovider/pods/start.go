package pods

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// start creates and registers a pod's job.
func (c *Controller) start(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	namespace, reserved := p.Profile.Namespace, false
	defer func() {
		if !reserved {
			c.Ledger.Cancel(p.Pod.UID)
		}
	}()
	if c.jobWasRejected(p.Pod) {
		return 0, nil
	}
	c.status.BeginTimeline(p.Pod)
	if c.portsTaken(p.Pod) {
		return c.rejectPorts(ctx, p)
	}
	if name := string(c.beyondCapacity(p)); name != "" {
		return 0, c.status.Fail(ctx, p, pass.Because("OutOf"+name, "Pod was rejected: its Node is a Nomad client without enough "+
			name+": lower the requests, or remove spec.nodeName"))
	}
	if err := c.deliverer.admitObjects(p.Pod); err != nil {
		c.once.FailedMount(p.Pod, err.Error())
		return filesRetry, c.status.ReportWaiting(ctx, p, pass.ReasonCreating, err.Error())
	}
	result, ready, err := c.translate(ctx, p)
	if err != nil {
		return 0, c.handleStartError(ctx, p, err)
	}
	if !ready {
		return 0, nil
	}
	if ready, err := c.admitAddress(ctx, p, result.Job); !ready || err != nil {
		return 0, err
	}
	holder, verdict := c.claims.Check(forClaims(p))
	if verdict.Wait {
		message, retry := c.claims.Wait(forClaims(p), verdict)
		return retry, c.status.ReportWaiting(ctx, p, pass.ReasonCreating, message)
	}
	if verdict.Other.UID != "" {
		fleet.Pin(result.Job, verdict.Client)
	}
	clientmeta.RequireNamespace(result.Job, c.Cluster, namespace)
	if msg := c.Fleet.Admit(p.Pod, &p.Profile); msg != "" {
		return c.placer.awaitRoom(ctx, p, msg)
	}
	if msg := c.Fleet.Steer(p.Pod, result.Job, &p.Profile); msg != "" {
		return c.placer.awaitRoom(ctx, p, msg)
	}
	c.placer.avoid(p, result.Job)
	c.status.Reach(p.Pod.UID, status.PodTranslated)
	id := *result.Job.ID
	refreshAfter, err := c.jobs.WriteVariable(ctx, c.writer, namespace, id, p.Pod, result.Items, projection.Fresh)
	if err != nil {
		return 0, c.handleStartError(ctx, p, err)
	}
	if reserved = c.claims.Reserve(holder); !reserved {
		c.placer.releaseSeat(p.Pod.UID)
		c.queue.Add(p.Pod.UID)
		return 0, nil
	}
	c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Registered = c.Clock.Now() })
	c.status.DelayFirst(p.Pod.UID)
	c.placer.noteEvaluation(p.Pod.UID)
	created, err := c.jobs.Register(ctx, p.Pod.UID, namespace, result.Job)
	if !created {
		c.placer.forgetAvoided(p.Pod.UID) // Nomad may have the job of another try
	}
	switch {
	case created:
		c.status.Reach(p.Pod.UID, status.PodRegistered)
		c.deliverer.markProjected(p.Pod.UID, result.Items, refreshAfter)
	case jobs.Rejected(err):
		return 0, c.rejectJob(ctx, p, err)
	case connect.Denied(err):
		message := jobs.DeniedMessage(namespace, result.Job)
		err = fmt.Errorf("register job %s: %s: %w", id, message, err)
		c.status.RecordSyncError(p.Pod, err)
		return 0, errors.Join(err, c.status.ReportWaiting(ctx, p, pass.ReasonCreating, message))
	case err != nil:
		return 0, fmt.Errorf("register job %s: %w", id, err)
	}
	c.status.RecordApproximations(p.Pod, id, result.Notes)
	return refreshAfter, nil
}

// translate converts the pod to a Nomad job. ready is false until the pod's ConfigMaps, Secrets and claims are cached.
func (c *Controller) translate(ctx context.Context, p *pass.Pass) (result *translate.Result, ready bool, err error) {
	in, ready, err := c.deliverer.inputs(p)
	if err != nil || !ready {
		return nil, ready, err
	}
	p.Marks.MachineType.Apply(p.Pod, &in)
	if result, err = admission.Admit(p.Pod, in); err == nil && result.Files != nil {
		// Upkeep reports the other errors.
		if _, _, excess := c.writer.Fit(ctx, p.Pod, result.Files); errors.As(excess, new(*limits.Error)) {
			err = excess
		}
	}
	return result, true, err
}

// handleStartError handles an error that prevents the registration of the pod's job. If an object is missing, the pod
// waits, and the pod status shows the reason. An unsupported pod is rejected. Other errors are returned, so that
// the pass is retried.
func (c *Controller) handleStartError(ctx context.Context, p *pass.Pass, err error) error {
	var rejected *translate.RejectedError
	var missing *translate.MissingError
	var large *projection.TooLargeError
	var excess *limits.Error
	switch {
	case errors.As(err, &excess):
		return c.reject(ctx, p, pass.ReasonTooLarge, err.Error())
	case errors.As(err, &rejected):
		return c.reject(ctx, p, pass.ReasonUnsupported, rejected.Error())
	case errors.As(err, &large):
		return c.reject(ctx, p, pass.ReasonTooLarge, large.Error())
	case errors.As(err, &missing):
		reason := pass.ReasonConfigError
		if len(missing.Claims) > 0 {
			c.once.FailedMount(p.Pod, strings.Join(missing.Claims, "; "))
		}
		if len(missing.Messages) == 0 {
			reason = pass.ReasonCreating
		}
		return c.status.ReportWaiting(ctx, p, reason, missing.Error())
	}
	return err
}

// beyondCapacity names a resource of which a pod requests more than the client of its Node has. kube-scheduler has not
// sent such a pod, and would send no other while it waits. So it fails as on a kubelet, unless it would be replaced.
func (c *Controller) beyondCapacity(p *pass.Pass) corev1.ResourceName {
	client, _ := c.Fleet.Client(p.Profile.Client)
	if client.ID == "" || metav1.GetControllerOfNoCopy(p.Pod) != nil {
		return ""
	}
	switch all, requests := fleet.Allocatable(client, &p.Profile), fleet.RequestsOf(p.Pod); {
	case requests.MilliCPU > all.Cpu().MilliValue():
		return corev1.ResourceCPU
	case requests.Memory > all.Memory().Value():
		return corev1.ResourceMemory
	}
	return ""
}
