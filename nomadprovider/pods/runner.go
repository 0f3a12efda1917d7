package pods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// runner keeps a pod with a job up to date, and reports its status.
type runner struct {
	clock     clock.WithTicker
	ledger    *reservation.Ledger
	kube      kubernetes.Interface
	asNode    connect.NodeClients
	jobs      *jobs.Jobs
	status    *status.Writer
	queue     *queue
	marks     *perpod.Map[pass.Marks]
	observer  *observer
	claims    *podclaims.Keeper
	objects   *projection.Objects
	once      *podevents.Recorder
	deliverer *deliverer
	placer    *placer
	stopper   *stopper
	resizer   *resizer

	repeats  perpod.Map[repeatRequest]
	replaced perpod.Map[map[string]string] // by task, the Docker ID that Nomad was asked to stop
}

func (rn *runner) forget(uid types.UID) {
	rn.repeats.Forget(uid)
	rn.replaced.Forget(uid)
}

// awaitClaims reports whether a pod with a job must wait for the reservation of its claims, or needs another job for it.
func (rn *runner) awaitClaims(
	ctx context.Context, p *pass.Pass, claimsErr error,
) (waits bool, retryAfter time.Duration, err error) {
	next, err := rn.claims.Sync(ctx, forClaims(p))
	switch next {
	case podclaims.Proceed:
		return false, 0, nil
	case podclaims.Withdraw:
		err = rn.placer.withdraw(ctx, p, pass.Because("ClaimsChanged", "Other pods have taken or released the pod's claims"))
	case podclaims.Later:
		retryAfter = filesRetry
	}
	rn.status.RecordSyncError(p.Pod, cmp.Or(err, claimsErr))
	return true, retryAfter, err
}

// run reconciles a pod whose job goes on.
func (rn *runner) run(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	retryDrain := rn.drain(ctx, p)
	if !p.Seen.Reported && !p.Alloc.ClientTerminalStatus() {
		rn.queue.backlog.keep(p.Pod.UID)
		return retryDrain, nil // wait for the agent's first report; AgentConnected then requeues the pod
	}
	requeueAfter, err := rn.sync(ctx, p)
	return sooner(requeueAfter, retryDrain), errors.Join(err, rn.placer.withdrawIfRoom(ctx, p))
}

// sync brings a pod up to date. It runs all steps even if one fails, and writes the status last, so that no error can
// hide the state of the containers.
func (rn *runner) sync(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	rn.status.RecordPlacement(p)
	var out outcome
	out.add(rn.placer.evaluateAgain(ctx, p))
	out.add(rn.resizer.syncSize(ctx, p))
	out.add(0, rn.routeAddress(ctx, p))
	out.add(rn.deliverer.syncProjection(ctx, p))
	out.add(rn.deliverer.reportDone(ctx, p))
	out.add(rn.repeatInit(ctx, p))
	out.add(rn.restartReplaced(ctx, p))
	out.add(0, rn.observer.readOutputs(ctx, p))

	_, delay, exitPending := p.StatusView()
	out.add(exitPending, nil)
	facts := p.Facts()
	facts.Unplaced = p.Entry.Unplaced
	status := translate.Status(p.Pod, p.Alloc, facts)
	left, expired := p.ActiveDeadline(&status)
	if expired != p.Marks.Expired {
		rn.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Expired = expired })
	}
	out.add(left, nil)
	out.add(rn.deliverer.sendDeadline(ctx, p, &status), nil)
	if (expired || translate.Finished(p.Pod, &status)) && !p.Entry.Job.Stopped && len(live(p.Entry)) > 0 {
		// Either the main containers have ended, or activeDeadlineSeconds has expired. Stop all remaining containers,
		// including sidecars and containers that wait to start.
		out.add(rn.stopper.endContainers(ctx, p, podview.GracePeriod(p.Pod)))
	}
	rn.status.RecordSyncError(p.Pod, out.err)

	// Set a final phase only after all allocations have ended, so that no container is still running.
	over := len(liveAll(p.Entry)) == 0 && exitPending == 0
	if over && p.Alloc != nil {
		status = translate.FinalStatus(p.Pod, status, facts)
	}
	switch delay = max(delay, rn.status.FirstDelay(p), p.ImageDelay(), rn.resizer.growthDelay(p)); {
	case over && expired:
		return 0, rn.status.Fail(ctx, p, pass.DeadlineExceeded)
	case delay > 0:
		out.add(delay, nil)
	default:
		out.add(0, rn.status.Patch(ctx, p, status))
	}
	return out.requeueAfter, out.err
}

// routeAddress brings the address of a VM to its allocation, once that has the reservation.
func (rn *runner) routeAddress(ctx context.Context, p *pass.Pass) error {
	address := p.Admitted.Address
	if !address.IsValid() || p.Alloc == nil || p.Alloc.ClientTerminalStatus() || !rn.deliverer.watch(p.Pod) {
		return nil
	}
	pv := rn.objects.Volume(p.Pod, podaddress.Claim(p.Pod))
	switch holder, _ := rn.ledger.Get(p.Pod.UID); {
	case pv == nil || holder.Allocation != p.Alloc.ID:
		return nil
	case vmaddress.Of(pv).Address == address:
		return podaddress.Route(ctx, rn.kube, pv, address, vmaddress.User{
			Client: p.Alloc.NodeID, Allocation: p.Alloc.ID, Created: time.Unix(0, p.Alloc.CreateTime).Unix(),
		})
	case !p.AnyStarted():
		return rn.placer.withdraw(ctx, p, pass.Because("AddressChanged", "The VM's root volume has another address now"))
	}
	return fmt.Errorf("the VM is unreachable, because PersistentVolume %s no longer has its address %s: delete the pod",
		pv.Name, address)
}
