package pods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
		err = rn.placer.withdraw(ctx, p, pass.Because("ClaimsChanged", "Other pods have taken or released its claims"))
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
	if pv := rn.rootVolume(p); pv != nil && vmaddress.Of(pv).Address != p.Admitted.Address && !p.AnyStarted() {
		err := rn.placer.withdraw(ctx, p, pass.Because("AddressChanged", "The VM's root volume has another address now"))
		rn.status.RecordSyncError(p.Pod, err)
		return retryDrain, err // the VM must not get its disks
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
	out.add(0, rn.keepMAC(ctx, p))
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
	now := rn.clock.Now() // the steps above can be slow
	left, expired := p.ActiveDeadline(&status, now)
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
	switch delay = max(delay, rn.status.FirstDelay(p), p.ImageDelay(now), rn.resizer.growthDelay(p)); {
	case over && expired:
		return 0, rn.status.Fail(ctx, p, pass.DeadlineExceeded)
	case delay > 0:
		out.add(delay, nil)
	default:
		out.add(0, rn.status.Patch(ctx, p, status))
	}
	return out.requeueAfter, out.err
}

// rootVolume returns the volume with the address of a VM, once its allocation has the reservation. Otherwise it is nil.
func (rn *runner) rootVolume(p *pass.Pass) *corev1.PersistentVolume {
	if !p.Admitted.Address.IsValid() || p.Alloc == nil || p.Alloc.ClientTerminalStatus() || !rn.deliverer.watch(p.Pod) {
		return nil
	}
	if holder, _ := rn.ledger.Get(p.Pod.UID); holder.Allocation != p.Alloc.ID {
		return nil
	}
	return rn.objects.Volume(p.Pod, podaddress.Claim(p.Pod))
}

// routeAddress brings the address of a VM to its allocation.
func (rn *runner) routeAddress(ctx context.Context, p *pass.Pass) error {
	pv, address := rn.rootVolume(p), p.Admitted.Address
	switch {
	case pv == nil:
		return nil
	case vmaddress.Of(pv).Address == address:
		return podaddress.Route(ctx, rn.kube, pv, address, vmaddress.User{
			Client: p.Alloc.NodeID, Allocation: p.Alloc.ID, Created: time.Unix(0, p.Alloc.CreateTime).Unix(),
		})
	}
	return fmt.Errorf("the VM is unreachable, because PersistentVolume %s no longer has its address %s: delete the pod",
		pv.Name, address)
}

// The agent restarts containers, but only those whose task Nomad starts again by itself. For a task that counts as
// finished, the controller asks Nomad.

// repeatRequest is the latest request of [runner.repeatInit].
type repeatRequest struct {
	at time.Time
	// after is the Docker ID of the first init container's last run.
	after string
}

// repeatInit makes Nomad run the init containers again in a new sandbox.
func (rn *runner) repeatInit(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	state, first := p.Repeat()
	if state == podview.RepeatNone || !p.Client.Connected {
		return 0, nil
	}
	pause := 2 * jobs.RestartPatience
	if state == podview.RepeatFinished {
		pause = time.Minute // Nomad's report can be late, and a second request would block the tasks for good
	}
	if last := rn.repeats.Get(p.Pod.UID); last.after == first.Run.ID && p.Now.Sub(last.at) < pause {
		return last.at.Add(pause).Sub(p.Now), nil
	}
	if state == podview.RepeatFinished {
		err = rn.jobs.RestartAll(ctx, p.Alloc)
	}
	for _, k := range p.Containers {
		if state == podview.RepeatPending && k.HoldsBack(first) {
			err = errors.Join(err, rn.jobs.RestartTask(ctx, k))
		}
	}
	if err == nil {
		rn.repeats.Swap(p.Pod.UID, repeatRequest{rn.clock.Now(), first.Run.ID})
	}
	return pause, err
}

// restartReplaced sends the stop signal through Nomad to the containers for which the agent asks.
func (rn *runner) restartReplaced(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	for _, k := range p.Containers {
		sent := rn.replaced.Get(p.Pod.UID)
		if k.State != podview.Running || !k.Run.AwaitsRestart || sent[k.Task] == k.Run.ID {
			continue
		}
		if err := rn.jobs.RestartTask(ctx, k); err != nil {
			return 0, err
		}
		rn.replaced.Swap(p.Pod.UID, perpod.With(sent, k.Task, k.Run.ID))
		rn.queue.Add(p.Pod.UID) // the states of the others are old by now
		break
	}
	return 0, nil
}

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
