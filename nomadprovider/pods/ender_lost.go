package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod loses its job if somebody purges that, or if Nomad loses its state. Its containers can still run, and in the
// second case, Nomad does not stop them. So the agent stops them, and the pod fails when the agent has confirmed their
// end, or when an operator has declared the client gone. While no agent answers, the pod is only not ready. It goes on
// if a snapshot brings its job back.

// lostRetry is how often the controller looks at a pod without a job. No event of Nomad requeues it.
const lostRetry = 2 * time.Second

// lostJob is the progress of a pod that has lost its job.
type lostJob struct {
	// silent is since when no agent answers.
	silent time.Time
	// blocked is when the agent has agreed to start no more containers.
	blocked time.Time
}

// endLost takes the next step to end a pod with a [pass.LostAllocation]. p has no allocation.
func (en *ender) endLost(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	message := fmt.Sprintf("Nomad no longer has allocation %s of job %s: it was purged, or Nomad lost its state",
		translate.AllocID(&p.Pod.Status), translate.JobID(en.cluster, p.Pod.UID))
	if p.Registered && !p.Entry.Job.Stopped { // Nomad would place a second copy
		if err := en.jobs.ConfirmLostAllocation(ctx, p); err != nil {
			return 0, err
		}
		if err := en.jobs.Stop(ctx, p.Entry.Job); err != nil {
			return 0, err
		}
	}
	var clients []string
	if _, knowsClients := en.fleet.Client(""); knowsClients && p.Driver != translate.DriverMock {
		if clients = en.observer.clientsOfLost(p.Pod); len(clients) == 0 {
			return en.awaitLost(ctx, p, "", message)
		}
	}
	clients = slices.DeleteFunc(slices.Clone(clients), en.fleet.Purged)
	for _, client := range clients {
		if !en.fleet.AgentConnected(client) {
			return en.awaitLost(ctx, p, client, message)
		}
	}
	if p.Pod.Status.Reason != pass.ReasonLost {
		if err := en.jobs.ConfirmLostAllocation(ctx, p); err != nil {
			return 0, err
		}
	}
	en.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, pass.ReasonLost, message)
	if err := en.jobs.StopEphemeral(ctx, p.Entry); err != nil { // their jobs are left, and only Nomad stops those
		return 0, err
	}
	for _, client := range clients {
		if ended, err := en.stopLost(ctx, p, client, message); !ended {
			return lostRetry, err
		}
	}
	if p.Pod.DeletionTimestamp != nil {
		return 0, en.removePod(ctx, p, translate.FailedStatus(p.Pod, nil, pass.ReasonLost, message, p.Facts()))
	}
	return 0, en.status.Fail(ctx, p, pass.Because(pass.ReasonLost, message))
}

// stopLost makes the agent of a client stop the containers of a pod, and reports whether they have ended.
func (en *ender) stopLost(ctx context.Context, p *pass.Pass, client, message string) (ended bool, err error) {
	runs := en.observer.runsOfLost(p.Pod, client)
	if len(runs) == 0 {
		return true, nil
	}
	if err := en.status.Patch(ctx, p, translate.DisruptedStatus(p.Pod, pass.ReasonLost, message, p.Now)); err != nil {
		return false, err
	}
	for name, allocation := range allocationsOf(p.Pod) {
		if _, has := runs[name]; !has {
			continue
		}
		to := agents.Pod{Client: client, Allocation: allocation}
		if err := en.stopper.askAgent(ctx, p.Pod.UID, to, podview.GracePeriod(p.Pod)); err != nil {
			return false, fmt.Errorf("stop allocation %s: %w", to.Allocation, err)
		}
	}
	l := en.lostJobs.Update(p.Pod.UID, func(l *lostJob) { l.blocked = cmp.Or(l.blocked, p.Now) })
	// The report of a start may be on its way.
	return p.Now.Sub(l.blocked) >= lostRetry && !(podview.Activity{Runs: runs, Current: true}).MayRun(), nil
}

// awaitLost reports that nobody can confirm the end of a pod's containers. id is empty if their client is unknown.
func (en *ender) awaitLost(ctx context.Context, p *pass.Pass, id, message string) (time.Duration, error) {
	client, _ := en.fleet.Client(id)
	switch {
	case client.ID == "" && pass.DeletedByForce(p.Pod): // the operator has followed the next message
		return 0, en.removePod(ctx, p, translate.FailedStatus(p.Pod, nil, pass.ReasonLost, message, p.Facts()))
	case client.ID == "":
		message += fmt.Sprintf(". Nomad does not have its client either, where it may still run. If that machine is off "+
			"for good, run: kubectl delete pod --force -n %s %s", p.Pod.Namespace, p.Pod.Name)
	case !client.Eligible && en.fleet.LacksAgent(id):
		message += fmt.Sprintf(". Client %s has no agent that could confirm its end. To start the agent, run: "+
			"nomad node eligibility -enable %s", client.Name, id)
	default:
		message += fmt.Sprintf(". It may still run until the agent on client %s answers. If that machine is off for "+
			"good, run: %s", client.Name, fleet.DeclareGone(client.ID))
	}
	en.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, pass.ReasonLost, message)
	if err := en.status.Patch(ctx, p, translate.DisconnectedStatus(p.Pod, p.Now)); err != nil {
		return 0, err
	}
	if !fleet.Unreachable(client) { // for the pod, it is the same
		l := en.lostJobs.Update(p.Pod.UID, func(l *lostJob) { l.silent = cmp.Or(l.silent, p.Now) })
		client.Status, client.StatusSince = api.NodeStatusDown, l.silent
	}
	if _, due := en.evictionDue(p, client); due {
		return lostRetry, en.status.DeletePod(ctx, p.Pod, nil)
	}
	return lostRetry, nil
}
