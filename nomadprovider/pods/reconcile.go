package pods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// reconcile takes the next step for a pod. If requeueAfter is not 0, the pod needs another pass after that time.
func (c *Controller) reconcile(ctx context.Context, uid types.UID) (requeueAfter time.Duration, err error) {
	defer panics.Recover(&err)
	pod := c.pods.get(uid)
	if pod == nil {
		if _, exists := c.pods.handled.Load(uid); exists {
			return 0, nil // the handler will say how the pod has gone, and requeue it
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cleanUpTimeout)
		defer cancel()
	}
	entry, registered := c.jobs.Get(uid)
	if pod != nil || !registered || entry.Job.Stopped {
		c.cleaner.NotOrphan(uid)
	}
	if pod == nil {
		c.logs.Changed(uid)
	} else if a := pass.PodAlloc(pod, entry); a != nil && cmp.Or(translate.AllocID(&pod.Status), a.ID) == a.ID {
		c.logs.Keep(pod, a.NodeID, a.ID)
	}
	if c.awaitsLedger(uid, pod) {
		return 0, nil
	}
	if err := c.stopper.killStrays(ctx, uid, entry); err != nil {
		return strayRetry, c.ender.awaitStrays(ctx, pod, entry, err)
	}
	retryClaims, claimsErr := c.claims.Keep(ctx, uid, pod, entry)
	out := outcome{retryClaims, claimsErr}
	defer func() { requeueAfter, err = sooner(requeueAfter, out.requeueAfter), errors.Join(err, out.err) }()
	lost := slices.ContainsFunc(entry.Allocs, podview.Lost)
	c.stopper.cancelStarts(ctx, entry)
	c.cleaner.BreakSilence(ctx, uid, pod, entry)
	entry = c.observer.withConfirmedEnds(entry)
	if pod == nil {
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
		return c.ender.endLost(ctx, p)
	case pass.Disrupt:
		return c.ender.disrupt(ctx, p, v.Why)
	case pass.AwaitClient:
		return c.ender.awaitClient(ctx, p)
	case pass.Terminate:
		return c.ender.terminate(ctx, p)
	case pass.StopFinished:
		return 0, c.ender.stopFinished(ctx, p)
	case pass.Start:
		return c.starter.start(ctx, p)
	case pass.Withdraw:
		return 0, c.placer.withdraw(ctx, p, v.Why)
	case pass.Fail:
		return 0, c.status.Fail(ctx, p, v.Why)
	case pass.Recreate, pass.Run:
		if waits, retryAfter, err := c.runner.awaitClaims(ctx, p, claimsErr); waits {
			return retryAfter, err
		}
		if v.Step == pass.Recreate {
			return c.starter.recreateJob(ctx, p)
		}
		return c.runner.run(ctx, p)
	}
	return 0, fmt.Errorf("no step takes the verdict %s", v.Step)
}

// cleanUp takes the next step for a pod that no longer exists. At the end, it deletes all that is known of the pod,
// unless the pod still holds claims.
func (c *Controller) cleanUp(
	ctx context.Context, uid types.UID, entry allocs.Entry, registered bool,
) (time.Duration, error) {
	c.placer.releaseSeat(uid)
	done, requeueAfter, err := c.cleaner.CleanUp(ctx, uid, entry, registered)
	if _, held := c.Ledger.Get(uid); done && !held {
		c.forget(uid)
	}
	return requeueAfter, err
}

func (c *Controller) forget(uid types.UID) {
	for _, forget := range []func(types.UID){
		c.deliverer.forget, // first, because it cancels a transfer that would write to others
		c.observer.forget, c.placer.forget, c.stopper.forget, c.starter.forget, c.resizer.forget, c.debugger.forget,
		c.runner.forget, c.ender.forget, c.cleaner.Forget, c.status.Forget, c.claims.Forget, c.probes.forget,
		c.sent.Forget, c.once.Forget, c.objects.Release, c.queue.drop,
	} {
		forget(uid)
	}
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

// sooner returns the shorter of two requeue delays. It ignores a delay of 0, which means "do not requeue".
func sooner(a, b time.Duration) time.Duration {
	if a == 0 || b > 0 && b < a {
		return b
	}
	return a
}

var live, liveAll, finished = podview.Live, podview.LiveAll, podview.Finished
