package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/invalidjob"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Each ephemeral container has its own job. The controller handles the job as follows:
//   - It registers the job when at least one container of the pod has started. If targetContainerName is set, the
//     target container must be running.
//   - It replaces the job after a back-off if the container fails to start. It never restarts a container that exits.
//   - It stops the job when the pod ends.
//   - It keeps the stopped job until the pod is deleted, because purging a job deletes its logs.

const (
	reasonUnknown = "ContainerStatusUnknown"
	// exitCannotRun is the kubelet's exit code for a container that could not be started.
	exitCannotRun = 128
)

// debugger runs the ephemeral containers of pods.
type debugger struct {
	clock     clock.WithTicker
	recorder  record.EventRecorder
	cluster   string
	jobs      *jobs.Jobs
	status    *status.Writer
	observer  *observer
	agents    podagents.Agents
	writer    *projection.Writer
	deliverer *deliverer
	placer    *placer
	stopper   *stopper

	retries backoffs
}

func (dg *debugger) forget(uid types.UID) { dg.retries.Forget(uid) }

// syncEphemeral takes the next step for every ephemeral container of the pod.
func (dg *debugger) syncEphemeral(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	if len(p.Pod.Spec.EphemeralContainers) == 0 {
		return 0, nil
	}
	p.Ephemeral = map[string]translate.EphemeralFacts{}
	_, err = dg.deliverer.claims.FollowDebuggers(ctx, p.Pod) // one of them may have ended
	errs := []error{err}
	for i := range p.Pod.Spec.EphemeralContainers {
		ec := &p.Pod.Spec.EphemeralContainers[i]
		f, wait, err := dg.syncEphemeralContainer(ctx, p, ec)
		p.Ephemeral[ec.Name], requeueAfter, errs = f, sooner(requeueAfter, wait), append(errs, err)
	}
	if finished(p.Pod) {
		// The rest of the pass does not update the status of a finished pod. So report the ephemeral containers here.
		err := dg.observer.readOutputs(ctx, p)
		_, _, wait := p.StatusView()
		requeueAfter, errs = sooner(requeueAfter, wait), append(errs, err)
		status := *p.Pod.Status.DeepCopy()
		status.EphemeralContainerStatuses = translate.EphemeralStatuses(p.Pod, p.Facts())
		errs = append(errs, dg.status.Patch(ctx, p, status))
	}
	return requeueAfter, errors.Join(errs...)
}

func (dg *debugger) syncEphemeralContainer(
	ctx context.Context, p *pass.Pass, ec *corev1.EphemeralContainer,
) (f translate.EphemeralFacts, requeueAfter time.Duration, err error) {
	job, registered := p.Entry.Ephemeral[ec.Name]
	status := translate.EphemeralStatus(p.Pod, ec.Name)
	if len(job.Allocs) > 0 {
		f.Alloc = job.Allocs[0]
	}
	switch {
	case !registered && status.State.Terminated != nil:
	case !registered && status.ContainerID != "":
		f.State, err = dg.lostEphemeral(ctx, p, ec.Name, status.ContainerID)
	case p.Ending():
		if registered {
			requeueAfter, err = dg.endEphemeral(ctx, p, job)
		}
	case !registered:
		f.State, err = dg.startEphemeral(ctx, p, ec)
	case f.Alloc == nil && job.Unplaced != "":
		f.State = waitingFor(pass.ReasonCreating, "no Nomad client can run the container: "+job.Unplaced)
	case f.Alloc != nil && f.Alloc.ClientTerminalStatus() && podview.Untouched(f.Alloc) && status.ContainerID == "":
		f.FailedStarts, requeueAfter, err = dg.recreateEphemeral(ctx, p, job)
	case f.Alloc != nil && f.Alloc.ClientTerminalStatus():
		err = dg.jobs.Stop(ctx, job.Job)
	}
	return f, requeueAfter, err
}

func waitingFor(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
}

// endEphemeral stops the job of an ephemeral container. If the pod is deleted or evicted, endEphemeral also kills the
// container when the pod's grace period ends, because Nomad might kill it too late.
func (dg *debugger) endEphemeral(ctx context.Context, p *pass.Pass, job allocs.Entry) (time.Duration, error) {
	if err := dg.jobs.Stop(ctx, job.Job); err != nil {
		return 0, err
	}
	if left := live(job); len(left) > 0 && p.Pod.Status.Reason == pass.ReasonEvicted {
		return dg.stopper.killAt(ctx, p.Driver, left[0], dg.stopper.endBy(p.Pod.UID, evictionGrace).at)
	}
	end := dg.stopper.graceEnd(p.Pod.UID) // if the period begins later in this pass, the pod is requeued at its end
	if left := live(job); len(left) > 0 && p.Pod.DeletionTimestamp != nil && !end.IsZero() {
		return dg.stopper.killAt(ctx, p.Driver, left[0], end)
	}
	return 0, nil
}

// lostEphemeral returns a terminated state for an ephemeral container whose job has vanished after the container ran.
func (dg *debugger) lostEphemeral(
	ctx context.Context, p *pass.Pass, name, containerID string,
) (corev1.ContainerState, error) {
	id := translate.EphemeralJobID(dg.cluster, p.Pod.UID, name)
	if err := dg.jobs.ConfirmLost(ctx, p.Profile.Namespace, id); err != nil {
		return corev1.ContainerState{}, err
	}
	state := dg.terminated(reasonUnknown, "Nomad no longer has job "+id)
	state.Terminated.ExitCode, state.Terminated.ContainerID = podview.ExitUnknown, containerID
	return state, nil
}

// terminated returns the state of a container that cannot run.
func (dg *debugger) terminated(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		ExitCode: exitCannotRun, Reason: reason, Message: pass.Truncate(message, 2000),
		FinishedAt: metav1.NewTime(dg.clock.Now().Truncate(time.Second)),
	}}
}

// startEphemeral registers the container's job as soon as the container can start.
func (dg *debugger) startEphemeral(
	ctx context.Context, p *pass.Pass, ec *corev1.EphemeralContainer,
) (state corev1.ContainerState, err error) {
	if !p.AnyStarted() { // the container joins the pod's namespaces
		return waitingFor(pass.ReasonCreating, "no container of the pod has started yet"), nil
	}
	if target := ec.TargetContainerName; target != "" {
		if !slices.ContainsFunc(runningContainers(p), func(r Run) bool { return r.Container == target }) {
			return waitingFor(pass.ReasonCreating, fmt.Sprintf("target container %q is not running", target)), nil
		}
	}
	in, ready, err := dg.deliverer.inputs(p)
	if err != nil || !ready {
		return state, err
	}
	namespace := p.Profile.Namespace
	alloc := *p.Alloc // the cache omits the job
	if alloc.Job, err = dg.jobs.Read(ctx, alloc.Namespace, alloc.JobID); err != nil {
		return state, fmt.Errorf("read job %s: %w", alloc.JobID, err)
	}
	result, err := translate.EphemeralJob(p.Pod, ec.Name, &alloc, in)
	if err == nil {
		_, err = dg.jobs.WriteVariable(ctx, dg.writer, namespace, *result.Job.ID, p.Pod, result.Items, projection.Fresh)
	}
	if err != nil {
		return dg.ephemeralStartError(p.Pod, ec.Name, err)
	}
	refusal, err := dg.deliverer.claims.FollowDebuggers(ctx, p.Pod)
	if err != nil {
		return state, err
	}
	if refusal != "" && slices.ContainsFunc(ec.VolumeMounts, func(m corev1.VolumeMount) bool { return !m.ReadOnly }) {
		return dg.failEphemeral(p.Pod, ec.Name, pass.ReasonUnsupported, refusal), nil
	}
	if state.Waiting = dg.awaitImage(p, ec.Name); state.Waiting != nil {
		return state, nil
	}
	id := *result.Job.ID
	dg.placer.noteEvaluation(p.Pod.UID)
	created, err := dg.jobs.Register(ctx, p.Pod.UID, namespace, result.Job)
	switch {
	case created:
		dg.status.RecordApproximations(p.Pod, id, result.Notes)
	case invalidjob.Is(err):
		state = dg.failEphemeral(p.Pod, ec.Name, pass.ReasonJobRejected, "Nomad rejected the container's job: "+err.Error())
		return state, dg.jobs.DeleteVariables(ctx, allocs.Job{ID: id, Namespace: namespace})
	case err != nil:
		return state, fmt.Errorf("register job %s: %w", id, err)
	}
	return state, nil
}

// ephemeralStartError returns the state of an ephemeral container whose job could not be created. If a ConfigMap or
// Secret is missing, the state is waiting. If the container cannot run on Nomad, the state is terminated. Any other
// error is returned, so that the pass is retried.
func (dg *debugger) ephemeralStartError(pod *corev1.Pod, name string, err error) (corev1.ContainerState, error) {
	var rejected *translate.RejectedError
	var missing *translate.MissingError
	var large *projection.TooLargeError
	switch {
	case errors.As(err, &rejected):
		return dg.failEphemeral(pod, name, pass.ReasonUnsupported, rejected.Error()), nil
	case errors.As(err, &large):
		return dg.failEphemeral(pod, name, pass.ReasonTooLarge, large.Error()), nil
	case errors.As(err, &missing):
		state := waitingFor(pass.ReasonConfigError, missing.Error())
		if old := translate.EphemeralStatus(pod, name).State.Waiting; old == nil || *old != *state.Waiting {
			dg.recorder.Event(pod, corev1.EventTypeWarning, "Failed", "Error: "+missing.Error())
		}
		return state, nil
	}
	return corev1.ContainerState{}, err
}

// failEphemeral records an event for a container that cannot run, and returns its state. The pod continues to run.
func (dg *debugger) failEphemeral(pod *corev1.Pod, name, reason, message string) corev1.ContainerState {
	dg.recorder.Event(pod, corev1.EventTypeWarning, reason, pass.Truncate("ephemeral container "+name+": "+message, 1000))
	return dg.terminated(reason, message)
}

// recreateEphemeral retries an ephemeral container that failed to start. It waits for a back-off, and then purges the
// job. The purge requeues the pod, and the next pass registers a new job.
func (dg *debugger) recreateEphemeral(
	ctx context.Context, p *pass.Pass, job allocs.Entry,
) (failures uint64, requeueAfter time.Duration, err error) {
	r := dg.retries.count(p.Pod.UID, job.Job.ID, job.Allocs[0].ID, false, dg.clock.Now())
	if left := r.at.Sub(dg.clock.Now()); left > 0 {
		return uint64(r.failures), left, dg.jobs.Stop(ctx, job.Job)
	}
	return uint64(r.failures), 0, dg.jobs.Purge(ctx, job)
}

// awaitImage returns the state of an ephemeral container while the agent prepares its start, and nil afterwards.
func (dg *debugger) awaitImage(p *pass.Pass, name string) *corev1.ContainerStateWaiting {
	record := agentapi.ContainerName(p.Alloc.ID, translate.TaskName(name))
	runs, _ := dg.agents.Runs(p.Alloc.NodeID, []string{record})
	start := runs[record].NextStart
	if !p.HasInputs() || start.Ready {
		return nil
	}
	if waiting := pass.Held(start); waiting != nil {
		return waiting
	}
	return &corev1.ContainerStateWaiting{Reason: pass.ReasonCreating}
}
