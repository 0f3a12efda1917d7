package pods

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// reconcile takes the next step for a pod. If requeueAfter is not 0, the pod needs another pass after that time.
func (c *Controller) reconcile(ctx context.Context, uid types.UID) (requeueAfter time.Duration, err error) {
	defer panics.Recover(&err)
	pod := c.pods.get(uid)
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
	if err := c.stopper.killStrays(ctx, uid, entry); err != nil {
		return strayRetry, c.awaitStrays(ctx, pod, entry, err)
	}
	retryClaims, claimsErr := c.claims.Keep(ctx, uid, pod, entry)
	out := outcome{retryClaims, claimsErr}
	defer func() { requeueAfter, err = sooner(requeueAfter, out.requeueAfter), errors.Join(err, out.err) }()
	lost := slices.ContainsFunc(entry.Allocs, podview.Lost)
	c.stopper.cancelStarts(ctx, entry)
	c.breakSilence(ctx, uid, pod, entry)
	entry = c.observer.withConfirmedEnds(entry)
	if pod == nil {
		c.placer.releaseSeat(uid)
		return c.cleanUp(ctx, uid, entry, registered)
	}
	if registered {
		if err := c.observer.loadRecord(ctx, pod, entry.Job); err != nil {
			return 0, err
		}
	}
	if pass.LostAllocation(pod, entry) {
		entry.Allocs = nil // the others are second copies
	}

	p := c.observer.observe(pod, entry, registered)
	p.Lost = lost
	if p.LacksNetwork() {
		failed := c.jobs.ReadNetwork(ctx, pass.PodAlloc(pod, entry))
		if failed == nil {
			c.queue.backlog.keep(uid)
			c.queue.Add(uid)
			return 0, nil
		}
		out.add(0, failed)
	}
	c.placer.updateSeat(p)
	v := pass.Decide(p)
	if v.Step != pass.AwaitNode && v.Step != pass.EndLost {
		if p.Alloc != nil {
			c.status.Reach(uid, status.PodPlaced)
		}
		out.add(c.debugger.syncEphemeral(ctx, p))
		out.add(0, c.resizer.releaseUnusedGrowth(ctx, p))
	}
	out.add(c.act(ctx, p, v, claimsErr))
	return sooner(v.Within, c.observer.remember(p)), nil
}

// act takes the step of a verdict. claimsErr is the error of [podclaims.Keeper.Keep] in this pass.
func (c *Controller) act(ctx context.Context, p *pass.Pass, v pass.Verdict, claimsErr error) (time.Duration, error) {
	switch v.Step {
	case pass.AwaitNode:
		c.queue.waitForClients(p.Pod.UID)
		return 0, nil
	case pass.EndLost:
		return c.endLost(ctx, p)
	case pass.Disrupt:
		return c.disrupt(ctx, p, v.Why)
	case pass.AwaitClient:
		return c.awaitClient(ctx, p)
	case pass.Terminate:
		return c.terminate(ctx, p)
	case pass.StopFinished:
		return 0, c.stopFinished(ctx, p)
	case pass.Start:
		return c.starter.start(ctx, p)
	case pass.Withdraw:
		return 0, c.placer.withdraw(ctx, p, v.Why)
	case pass.Fail:
		return 0, c.status.Fail(ctx, p, v.Why)
	}
	if waits, retryAfter, err := c.awaitClaims(ctx, p, claimsErr); waits {
		return retryAfter, err
	}
	if v.Step == pass.Recreate {
		return c.starter.recreateJob(ctx, p)
	}
	return c.run(ctx, p)
}

// outcome collects the results of steps that run even if an earlier one has failed.
type outcome struct {
	requeueAfter time.Duration
	err          error
}

func (o *outcome) add(requeueAfter time.Duration, err error) {
	o.requeueAfter = sooner(o.requeueAfter, requeueAfter)
	if err != nil {
		o.err = errors.Join(o.err, err)
	}
}

// awaitClaims reports whether a pod with a job must wait for the reservation of its claims, or needs another job for it.
func (c *Controller) awaitClaims(
	ctx context.Context, p *pass.Pass, claimsErr error,
) (waits bool, retryAfter time.Duration, err error) {
	next, err := c.claims.Sync(ctx, forClaims(p))
	switch next {
	case podclaims.Proceed:
		return false, 0, nil
	case podclaims.Withdraw:
		err = c.placer.withdraw(ctx, p, pass.Because("ClaimsChanged", "Other pods have taken or released the pod's claims"))
	case podclaims.Later:
		retryAfter = filesRetry
	}
	c.status.RecordSyncError(p.Pod, cmp.Or(err, claimsErr))
	return true, retryAfter, err
}

// run reconciles a pod whose job goes on.
func (c *Controller) run(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	retryDrain := c.drain(ctx, p)
	if !p.Seen.Reported && !p.Alloc.ClientTerminalStatus() {
		c.queue.backlog.keep(p.Pod.UID)
		return retryDrain, nil // wait for the agent's first report; AgentConnected then requeues the pod
	}
	requeueAfter, err := c.sync(ctx, p)
	return sooner(requeueAfter, retryDrain), errors.Join(err, c.placer.withdrawIfRoom(ctx, p))
}

// sync brings a pod up to date. It runs all steps even if one fails, and writes the status last, so that no error can
// hide the state of the containers.
func (c *Controller) sync(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	c.status.RecordPlacement(p)
	var out outcome
	out.add(c.placer.evaluateAgain(ctx, p))
	out.add(c.resizer.syncSize(ctx, p))
	out.add(0, c.routeAddress(ctx, p))
	out.add(c.deliverer.syncProjection(ctx, p))
	out.add(c.deliverer.reportDone(ctx, p))
	out.add(c.repeatInit(ctx, p))
	out.add(c.restartReplaced(ctx, p))
	out.add(0, c.observer.readOutputs(ctx, p))

	_, delay, exitPending := p.StatusView()
	out.add(exitPending, nil)
	facts := p.Facts()
	facts.Unplaced = p.Entry.Unplaced
	status := translate.Status(p.Pod, p.Alloc, facts)
	left, expired := p.ActiveDeadline(&status)
	if expired != p.Marks.Expired {
		c.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Expired = expired })
	}
	out.add(left, nil)
	out.add(c.deliverer.sendDeadline(ctx, p, &status), nil)
	if (expired || translate.Finished(p.Pod, &status)) && !p.Entry.Job.Stopped && len(live(p.Entry)) > 0 {
		// Either the main containers have ended, or activeDeadlineSeconds has expired. Stop all remaining containers,
		// including sidecars and containers that wait to start.
		out.add(c.stopper.endContainers(ctx, p, podview.GracePeriod(p.Pod)))
	}
	c.status.RecordSyncError(p.Pod, out.err)

	// Set a final phase only after all allocations have ended, so that no container is still running.
	over := len(liveAll(p.Entry)) == 0 && exitPending == 0
	if over && p.Alloc != nil {
		status = translate.FinalStatus(p.Pod, status, facts)
	}
	switch delay = max(delay, c.status.FirstDelay(p), p.ImageDelay(), c.resizer.growthDelay(p)); {
	case over && expired:
		return 0, c.status.Fail(ctx, p, pass.DeadlineExceeded)
	case delay > 0:
		out.add(delay, nil)
	default:
		out.add(0, c.status.Patch(ctx, p, status))
	}
	return out.requeueAfter, out.err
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
	return c.jobs.Stop(ctx, p.Entry.Job)
}

// sooner returns the shorter of two requeue delays. It ignores a delay of 0, which means "do not requeue".
func sooner(a, b time.Duration) time.Duration {
	if a == 0 || b > 0 && b < a {
		return b
	}
	return a
}

var live, liveAll, finished = podview.Live, podview.LiveAll, podview.Finished
