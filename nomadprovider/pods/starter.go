package pods

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/invalidjob"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podmac"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// starter gives a pod its job, or says why it cannot have one.
type starter struct {
	fleet     *fleet.Fleet
	clock     clock.WithTicker
	recorder  record.EventRecorder
	cluster   string
	ledger    *reservation.Ledger
	kube      kubernetes.Interface
	jobs      *jobs.Jobs
	status    *status.Writer
	pods      *podCache
	queue     *queue
	marks     *perpod.Map[pass.Marks]
	claims    *podclaims.Keeper
	macs      *podmac.Keeper
	objects   *projection.Objects
	writer    *projection.Writer
	once      *podevents.Recorder
	deliverer *deliverer
	placer    *placer
	policies  *policyGuard

	invalidJobs perpod.Map[bool]
	retries     backoffs
}

func (sr *starter) forget(uid types.UID) {
	sr.retries.Forget(uid)
	sr.invalidJobs.Forget(uid)
	sr.policies.arrived.Forget(uid)
}

// start creates and registers a pod's job.
func (sr *starter) start(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	namespace, reserved := p.Profile.Namespace, false
	defer func() {
		if !reserved {
			sr.ledger.Cancel(p.Pod.UID)
		}
	}()
	if sr.invalidJobs.Get(p.Pod.UID) { // only a restart, which can bring another configuration, is worth another try
		return 0, nil
	}
	sr.status.BeginTimeline(p.Pod)
	if sr.portsTaken(p.Pod) {
		return sr.rejectPorts(ctx, p)
	}
	if name := string(sr.beyondCapacity(p)); name != "" {
		return 0, sr.status.Fail(ctx, p, pass.Because("OutOf"+name,
			"Pod was rejected: its Node is a Nomad client without enough "+name+
				": lower the requests, or remove spec.nodeName"))
	}
	if err := sr.deliverer.admitObjects(p.Pod); err != nil {
		sr.once.FailedMount(p.Pod, err.Error())
		return filesRetry, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, err.Error())
	}
	result, ready, err := sr.translate(ctx, p)
	if err != nil {
		return 0, sr.handleStartError(ctx, p, err)
	}
	if !ready {
		return 0, nil
	}
	if ready, retry, err := sr.admitPolicies(ctx, p); !ready {
		return retry, err
	}
	if ready, err := sr.admitAddress(ctx, p, result.Job); !ready || err != nil {
		return 0, err
	}
	holder, verdict := sr.claims.Check(forClaims(p))
	if verdict.Wait {
		message, retry := sr.claims.Wait(forClaims(p), verdict)
		return retry, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, message)
	}
	if ready, err := sr.admitMAC(ctx, p); !ready {
		return 0, err
	}
	if verdict.Other.UID != "" {
		fleet.Pin(result.Job, verdict.Client)
	}
	clientmeta.RequireNamespace(result.Job, sr.cluster, namespace)
	if msg := sr.fleet.Admit(p.Pod, &p.Profile); msg != "" {
		return sr.placer.awaitRoom(ctx, p, msg)
	}
	if msg := sr.fleet.Steer(p.Pod, result.Job, &p.Profile); msg != "" {
		return sr.placer.awaitRoom(ctx, p, msg)
	}
	sr.placer.avoid(p, result.Job)
	sr.status.Reach(p.Pod.UID, status.PodTranslated)
	id := *result.Job.ID
	refreshAfter, err := sr.jobs.WriteVariable(ctx, sr.writer, namespace, id, p.Pod, result.Items, projection.Fresh)
	if err != nil {
		return 0, sr.handleStartError(ctx, p, err)
	}
	if reserved = sr.claims.Reserve(holder); !reserved {
		sr.placer.releaseSeat(p.Pod.UID)
		sr.queue.Add(p.Pod.UID)
		return 0, nil
	}
	sr.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Registered = sr.clock.Now() })
	sr.status.DelayFirst(p.Pod.UID)
	sr.placer.noteEvaluation(p.Pod.UID)
	created, err := sr.jobs.Register(ctx, p.Pod.UID, namespace, result.Job)
	if !created {
		sr.placer.forgetAvoided(p.Pod.UID) // Nomad may have the job of another try
	}
	switch {
	case created:
		sr.status.Reach(p.Pod.UID, status.PodRegistered)
		sr.deliverer.markProjected(p.Pod.UID, result.Items, refreshAfter)
	case invalidjob.Is(err):
		return 0, sr.rejectJob(ctx, p, err)
	case connect.Denied(err):
		message := jobs.DeniedMessage(namespace, result.Job)
		err = fmt.Errorf("register job %s: %s: %w", id, message, err)
		sr.status.RecordSyncError(p.Pod, err)
		return 0, errors.Join(err, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, message))
	case err != nil:
		return 0, fmt.Errorf("register job %s: %w", id, err)
	}
	sr.status.RecordApproximations(p.Pod, id, result.Notes)
	return refreshAfter, nil
}

// translate converts the pod to a Nomad job. ready is false until the pod's ConfigMaps, Secrets and claims are cached.
func (sr *starter) translate(ctx context.Context, p *pass.Pass) (result *translate.Result, ready bool, err error) {
	in, ready, err := sr.deliverer.inputs(p)
	if err != nil || !ready {
		return nil, ready, err
	}
	p.Marks.MachineType.Apply(p.Pod, &in)
	if result, err = admission.Admit(p.Pod, in); err == nil && result.Files != nil {
		// Upkeep reports the other errors.
		if _, _, excess := sr.writer.Fit(ctx, p.Pod, result.Files); errors.As(excess, new(*limits.Error)) {
			err = excess
		}
	}
	return result, true, err
}

// handleStartError handles an error that prevents the registration of the pod's job. If an object is missing, the pod
// waits, and the pod status shows the reason. An unsupported pod is rejected. Other errors are returned, so that
// the pass is retried.
func (sr *starter) handleStartError(ctx context.Context, p *pass.Pass, err error) error {
	var rejected *translate.RejectedError
	var missing *translate.MissingError
	var large *projection.TooLargeError
	var excess *limits.Error
	switch {
	case errors.As(err, &excess):
		return sr.reject(ctx, p, pass.ReasonTooLarge, err.Error())
	case errors.As(err, &rejected):
		return sr.reject(ctx, p, pass.ReasonUnsupported, rejected.Error())
	case errors.As(err, &large):
		return sr.reject(ctx, p, pass.ReasonTooLarge, large.Error())
	case errors.As(err, &missing):
		reason := pass.ReasonConfigError
		if len(missing.Claims) > 0 {
			sr.once.FailedMount(p.Pod, strings.Join(missing.Claims, "; "))
		}
		if len(missing.Messages) == 0 {
			reason = pass.ReasonCreating
		}
		return sr.status.ReportWaiting(ctx, p, reason, missing.Error())
	}
	return err
}

// beyondCapacity names a resource of which a pod requests more than the client of its Node has. kube-scheduler has not
// sent such a pod, and would send no other while it waits. So it fails as on a kubelet, unless it would be replaced.
func (sr *starter) beyondCapacity(p *pass.Pass) corev1.ResourceName {
	client, _ := sr.fleet.Client(p.Profile.Client)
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

const reasonNoAddress = "FailedAddress"

// admitAddress adds the address that a VM keeps to the pass and to its new job. It returns false if the pod must wait.
// Each change of the root volume's address requeues the pod.
func (sr *starter) admitAddress(ctx context.Context, p *pass.Pass, job *api.Job) (ready bool, err error) {
	claim := podaddress.Claim(p.Pod)
	if claim == "" || p.Driver != translate.DriverQemu {
		return true, nil
	}
	pv := sr.objects.Volume(p.Pod, claim)
	if pv == nil {
		return false, nil
	}
	state := vmaddress.Of(pv)
	// In a pool, the job's constraint finds a current client for a VM that has its address already.
	if agentversion.Version(p.Profile.Agent).Lacks(agentversion.KeptAddress) &&
		(p.Profile.Client != "" || !state.Address.IsValid()) {
		sr.queue.waitForClients(p.Pod.UID)
		return false, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, "the VM cannot keep its address: an agent "+
			"of Node "+p.Pod.Spec.NodeName+" is of an earlier release: upgrade the package on its Nomad clients")
	}
	pending, err := podaddress.Ask(ctx, sr.kube, pv)
	if pending == "" {
		p.Admitted.Address = state.Address
		return true, admission.SetAddress(job, state.Address)
	}
	if !apierrors.IsConflict(err) {
		sr.status.RecordSyncError(p.Pod, err)
	}
	if state.Refused != "" {
		sr.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, reasonNoAddress, pending)
	}
	return false, errors.Join(err, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, pending))
}
