package pods

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Reasons of events and of failed pods.
const (
	reasonUnsupported = "UnsupportedByNomad"
	reasonTooLarge    = "ProjectionTooLarge"
	reasonConfigError = "CreateContainerConfigError"
	reasonUnplaced    = "FailedPlacement"
	reasonPlaced      = "Placed"
	reasonApprox      = "Approximated"
	reasonJobRejected = "NomadRejectedJob"
	reasonFailedSync  = "FailedSync" // as on a kubelet
)

// reconcile takes the next step for a pod. If requeueAfter is not 0, the pod needs another pass after that time.
func (c *Controller) reconcile(ctx context.Context, uid types.UID) (requeueAfter time.Duration, err error) {
	defer panics.Recover(&err)
	pod := c.pod(uid)
	if pod == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cleanUpTimeout)
		defer cancel()
	}
	entry, registered := c.jobs.Get(uid)
	if pod != nil || !registered || entry.Job.Stopped {
		c.notOrphan(uid)
	}
	if c.awaitsLedger(uid, pod) {
		return 0, nil
	}
	if err := c.killStrays(ctx, uid, entry); err != nil {
		return strayRetry, c.awaitStrays(ctx, pod, entry, err)
	}
	retryClaims, claimsErr := c.claims.Keep(ctx, uid, pod, entry)
	defer func() { requeueAfter, err = sooner(requeueAfter, retryClaims), errors.Join(err, claimsErr) }()
	lost := slices.ContainsFunc(entry.Allocs, podview.Lost)
	c.cancelStarts(ctx, entry)
	c.breakSilence(ctx, uid, pod, entry)
	entry = c.withConfirmedEnds(entry)
	if pod == nil {
		c.releaseSeat(uid)
		return c.cleanUp(ctx, uid, entry, registered)
	}
	if registered {
		if err := c.loadRecord(ctx, pod, entry.Job); err != nil {
			return 0, err
		}
	}
	p := c.newPass(pod, entry, registered)
	p.Lost = lost
	if p.LacksNetwork() {
		failed := c.jobs.ReadNetwork(ctx, pass.PodAlloc(pod, entry))
		if failed == nil {
			c.backlog.keep(uid)
			c.enqueue(uid)
			return 0, nil
		}
		defer func() { err = errors.Join(err, failed) }()
	}
	if p.Profile.VirtualNode != "" && p.Profile.Client == "" && !registered {
		c.waitForClients(uid) // no client has this Node, and it could even belong to another kubelet
		return 0, nil
	}
	if pass.LostAllocation(pod, entry) {
		entry.Allocs = nil
		return c.endLost(ctx, c.newPass(pod, entry, registered))
	}
	if entry.Unplaced != "" {
		p.Entry.Unplaced += c.Fleet.Explain(pod, entry.Failure, &p.Profile)
	}
	if avoidsClient(entry) {
		p.Entry.Unplaced += "; a client keeps its room for another pod for some seconds"
	}
	c.updateSeat(p)
	if p.Alloc != nil {
		c.reach(uid, podPlaced)
	}
	if len(pod.Spec.EphemeralContainers) > 0 {
		// If an ephemeral container causes an error, still reconcile the rest of the pod, and return the error at the
		// end.
		wait, failed := c.syncEphemeral(ctx, p)
		defer func() { requeueAfter, err = sooner(requeueAfter, wait), errors.Join(err, failed) }()
	}
	if finished(pod) || !registered || p.Alloc != nil && p.Alloc.ClientTerminalStatus() {
		failed := c.releaseGrowth(ctx, p)
		defer func() { err = errors.Join(err, failed) }()
	}
	if p.Alloc != nil && !finished(pod) {
		if d := c.disruptionOf(p); d.Reason != "" {
			return c.disrupt(ctx, p, d)
		}
		if p.Unconfirmed() {
			return c.awaitClient(ctx, p)
		}
	}
	switch {
	case pod.DeletionTimestamp != nil:
		return c.terminate(ctx, p)
	case finished(pod):
		return 0, c.stopFinished(ctx, p)
	case !registered:
		return c.unlessExpired(ctx, p, c.start)
	case c.lacksMachineType(p) || c.withdrawn(p):
		return 0, c.withdraw(ctx, p)
	case entry.Job.Stopped && len(entry.Allocs) == 0:
		return 0, c.fail(ctx, p, pass.ReasonLost, "the pod's Nomad job was stopped before Nomad placed it")
	}
	if next, err := c.claims.Sync(ctx, forClaims(p)); next != podclaims.Proceed {
		if next == podclaims.Withdraw {
			err = c.withdraw(ctx, p)
		}
		c.recordSyncError(pod, cmp.Or(err, claimsErr))
		if next == podclaims.Later {
			return filesRetry, err
		}
		return 0, err
	}
	retryDrain := c.drain(ctx, p)
	if !p.Seen.Reported && !p.Alloc.ClientTerminalStatus() {
		c.backlog.keep(uid)
		return retryDrain, nil // wait for the agent's first report; AgentConnected then requeues the pod
	}
	requeueAfter, err = c.sync(ctx, p)
	return sooner(requeueAfter, retryDrain), errors.Join(err, c.withdrawIfRoom(ctx, p))
}

// sync reconciles a pod that has a Nomad job. It runs all steps even if one fails, and writes the status last, so that
// no error can hide the state of the containers.
func (c *Controller) sync(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	if p.FailedToStart() {
		return c.unlessExpired(ctx, p, c.recreateJob)
	}
	c.recordPlacement(p)
	var errs []error
	step := func(wait time.Duration, err error) {
		requeueAfter, errs = sooner(requeueAfter, wait), append(errs, err)
	}
	step(c.evaluateAgain(ctx, p))
	step(c.syncSize(ctx, p))
	step(0, c.routeAddress(ctx, p))
	step(c.syncProjection(ctx, p))
	step(c.reportDone(ctx, p))
	step(c.repeatInit(ctx, p))
	step(c.restartReplaced(ctx, p))
	step(c.readOutputs(ctx, p))

	_, delay, exitPending := c.statusView(p)
	step(exitPending, nil)
	facts := c.facts(p)
	facts.Unplaced = p.Entry.Unplaced
	status := translate.Status(p.Pod, p.Alloc, facts)
	left, expired := c.activeDeadline(p, &status)
	step(left, nil)
	step(c.sendDeadline(ctx, p, &status), nil)
	if (expired || translate.Finished(p.Pod, &status)) && !p.Entry.Job.Stopped && len(live(p.Entry)) > 0 {
		// Either the main containers have ended, or activeDeadlineSeconds has expired. Stop all remaining containers,
		// including sidecars and containers that wait to start.
		step(c.endContainers(ctx, p, podview.GracePeriod(p.Pod)))
	}
	c.recordSyncError(p.Pod, errors.Join(errs...))

	// Set a final phase only after all allocations have ended, so that no container is still running.
	over := len(liveAll(p.Entry)) == 0 && exitPending == 0
	if over && p.Alloc != nil {
		status = translate.FinalStatus(p.Pod, status, facts)
	}
	switch delay = max(delay, c.reportDelay(p), c.imageDelay(p), c.growthDelay(p)); {
	case over && expired:
		return 0, c.failExpired(ctx, p)
	case delay > 0:
		step(delay, nil)
	default:
		step(0, c.patchStatus(ctx, p, status))
	}
	return requeueAfter, errors.Join(errs...)
}

// recordSyncError records an event for the error of a pass, unless the previous pass had the same error.
func (c *Controller) recordSyncError(pod *corev1.Pod, err error) {
	if err == nil {
		c.once.Clear(pod.UID, podevents.Sync)
	} else {
		c.once.Event(pod, podevents.Sync, corev1.EventTypeWarning, reasonFailedSync, err.Error())
	}
}

// recordPlacement records a warning event if Nomad cannot place the pod, and again whenever the reason changes. If
// Nomad places the pod later, recordPlacement records a normal event.
func (c *Controller) recordPlacement(p *pass.Pass) {
	reported := "" // the placement failure that the pod's status already shows
	for _, cond := range p.Pod.Status.Conditions {
		if cond.Type == translate.ConditionPlaced && cond.Status == corev1.ConditionFalse {
			reported = cond.Message
			if p.Alloc != nil {
				c.Recorder.Eventf(p.Pod, corev1.EventTypeNormal, reasonPlaced, "Nomad placed the pod on client %s",
					p.Alloc.NodeName)
			}
		}
	}
	if reason := p.Entry.Unplaced; p.Alloc == nil && reason != "" && reason != reported {
		c.Recorder.Eventf(p.Pod, corev1.EventTypeWarning, reasonUnplaced, "No Nomad client can run the pod: %s", reason)
	}
}

// stopFinished stops the job of a finished pod, including any containers that are left. It does not purge the job,
// because a purge deletes the logs.
func (c *Controller) stopFinished(ctx context.Context, p *pass.Pass) error {
	c.objects.Release(p.Pod.UID)
	if !p.Registered {
		return nil
	}
	if len(liveAll(p.Entry)) == 0 {
		// An nfs volume in the pod's own spec has no reservation that asks for this.
		c.claims.Mounts.Unmounted(p.Pod.UID, p.Entry)
		if p.Containers.HeldAddress() != "" { // the agent cannot see that Nomad has ended the allocation
			if err := c.agents.BlockStarts(ctx, p.AgentPod()); err != nil { // AgentConnected requeues the pod
				c.Log.Debug("releasing a pod's address failed", "allocation", p.Alloc.ID, "error", err)
			}
		}
	}
	return c.stopJob(ctx, p.Entry.Job)
}

// sooner returns the shorter of two requeue delays. It ignores a delay of 0, which means "do not requeue".
func sooner(a, b time.Duration) time.Duration {
	if a == 0 || b > 0 && b < a {
		return b
	}
	return a
}
