package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// ender gives a pod its final phase when nothing of it runs any more, and removes it if it is deleted.
type ender struct {
	fleet    *fleet.Fleet
	clock    clock.WithTicker
	log      hclog.Logger
	recorder record.EventRecorder
	cluster  string
	jobs     *jobs.Jobs
	status   *status.Writer
	marks    *perpod.Map[pass.Marks]
	observer *observer
	agents   podagents.Agents
	sent     *podagents.Sent
	claims   *podclaims.Keeper
	objects  *projection.Objects
	once     *podevents.Recorder
	stopper  *stopper

	lostJobs perpod.Map[lostJob]
}

func (en *ender) forget(uid types.UID) {
	en.lostJobs.Forget(uid)
}

// terminate stops the containers of a pod that is being deleted. When they have exited, it reports the final status and
// removes the pod.
func (en *ender) terminate(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	if !p.Registered {
		return 0, en.removePod(ctx, p, p.Pod.Status)
	}
	if p.Alloc == nil {
		if err := en.jobs.Stop(ctx, p.Entry.Job); err != nil {
			return 0, err
		}
		return en.terminateUnplaced(ctx, p)
	}
	requeueAfter, err := en.stopper.endContainers(ctx, p, podview.GracePeriod(p.Pod))
	_ = en.observer.readOutputs(ctx, p) // a missing message must not delay the deletion
	facts := p.Facts()
	status := translate.Status(p.Pod, p.Alloc, facts)
	if err == nil && len(liveAll(p.Entry)) == 0 || en.stopper.endOverdue(ctx, p) {
		return 0, en.removePod(ctx, p, translate.FinalStatus(p.Pod, status, facts))
	}
	if _, delay, _ := p.StatusView(); delay > 0 {
		return sooner(requeueAfter, delay), err
	}
	return requeueAfter, errors.Join(err, en.status.Patch(ctx, p, status))
}

// terminateUnplaced removes a terminating pod that Nomad has not placed. The cache can lag behind Nomad. So
// terminateUnplaced first asks Nomad directly, and keeps the pod if its job has an allocation.
func (en *ender) terminateUnplaced(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	switch placed, err := en.jobs.MayHaveAllocation(ctx, p.Entry.Job); {
	case err != nil:
		return 0, err
	case placed:
		return time.Second, nil
	}
	return 0, en.removePod(ctx, p, p.Pod.Status)
}

// removePod reports the last status and removes the pod from the API server. That status always has a terminal phase,
// because the Job controller may wait for one (pkg/kubelet/status/status_manager.go, TerminatePod).
func (en *ender) removePod(ctx context.Context, p *pass.Pass, last corev1.PodStatus) error {
	pod := p.Pod
	if last.Phase != corev1.PodSucceeded && last.Phase != corev1.PodFailed {
		last = translate.FinalStatus(pod, last, p.Facts())
	}
	if err := en.status.Patch(ctx, p, last); err != nil {
		return err
	}
	if !en.claims.Mounts.Unmounted(pod.UID, p.Entry) {
		return nil
	}
	return en.status.DeletePod(ctx, pod, new(int64(0)))
}

// stopFinished stops the job of a finished pod, including any containers that are left. It does not purge the job,
// because a purge deletes the pod's files, and with an earlier agent its logs.
func (en *ender) stopFinished(ctx context.Context, p *pass.Pass) error {
	en.objects.Release(p.Pod.UID)
	if !p.Registered {
		return nil
	}
	if len(liveAll(p.Entry)) == 0 {
		// An nfs volume in the pod's own spec has no reservation that asks for this.
		en.claims.Mounts.Unmounted(p.Pod.UID, p.Entry)
		if p.Containers.HeldAddress() != "" { // the agent cannot see that Nomad has ended the allocation
			if err := en.agents.BlockStarts(ctx, p.AgentPod()); err != nil { // AgentConnected requeues the pod
				en.log.Debug("releasing a pod's address failed", "allocation", p.Alloc.ID, "error", err)
			}
		}
	}
	return en.jobs.Stop(ctx, p.Entry.Job)
}

// evictionGrace replaces the grace period of a pod that is evicted to free disk space, as on a kubelet.
const evictionGrace = time.Second

// disrupt takes the next step to end a disrupted pod.
func (en *ender) disrupt(ctx context.Context, p *pass.Pass, d pass.Cause) (time.Duration, error) {
	if d.Reason == pass.ReasonInterrupted && len(liveAll(p.Entry)) == 0 {
		if _, delay, _ := p.StatusView(); delay > 0 {
			return delay, nil // the exit code is on its way
		}
	}
	p.Disrupted = true
	en.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Disruption = d })
	if p.Marks.Disruption != d && p.Pod.Status.Reason != d.Reason {
		en.recorder.Event(p.Pod, corev1.EventTypeWarning, d.Reason, d.Message)
	}
	status := translate.DisruptedStatus(p.Pod, d.Reason, d.Message, en.clock.Now())
	if d.OwnFault {
		// The pod itself is at fault, so a Job's pod failure policy must not take this for a disruption.
		status.Conditions = slices.DeleteFunc(status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget
		})
	}
	urgent := d.Reason == pass.ReasonEvicted || p.Marks.Shortage != ""
	// If a lost client returns, its evicted pods end like any deleted pod.
	orderly := d.Reason == pass.ReasonClientLost && !urgent && !p.Alloc.ClientTerminalStatus() &&
		p.Alloc.DesiredStatus == api.AllocDesiredStatusRun && p.Replacement() == nil
	err := en.status.Patch(ctx, p, status)
	if !orderly { // even if the API server is unreachable, because Nomad may be starting a second copy
		err = errors.Join(err, en.jobs.Stop(ctx, p.Entry.Job))
	}
	if err != nil {
		return 0, err
	}
	switch {
	case d.Deletes() && p.Pod.DeletionTimestamp == nil:
		return 0, en.status.DeletePod(ctx, p.Pod, nil)
	case len(liveAll(p.Entry)) == 0 || en.stopper.endOverdue(ctx, p):
		marked := *p.Pod
		marked.Status = status
		last := translate.FailedStatus(&marked, p.Alloc, d.Reason, d.Message, p.Facts())
		if p.Pod.DeletionTimestamp != nil {
			// Nothing waits for the files of a pod that is gone. But after a missed end, the purge needs the records.
			if d.Reason == pass.ReasonEvicted && len(liveAll(p.Entry)) == 0 {
				en.jobs.FreeDisk(ctx, p.Alloc)
			}
			return 0, en.removePod(ctx, p, last)
		}
		err := en.status.Patch(ctx, p, last)
		if err == nil && d.Reason == pass.ReasonEvicted {
			en.jobs.FreeDisk(ctx, p.Alloc)
		}
		return 0, err
	case p.Unconfirmed():
		en.sent.Update(p.Pod.UID, p.Alloc.ID, forgetStop)
		return en.evictWhenDue(ctx, p)
	case orderly:
		return en.stopper.endContainers(ctx, p, podview.GracePeriod(p.Pod))
	case urgent:
		return en.stopper.killAt(ctx, p.Driver, p.Alloc, en.stopper.endBy(p.Pod.UID, evictionGrace).at)
	}
	return en.stopper.killAt(ctx, p.Driver, p.Alloc, en.stopper.endBy(p.Pod.UID, podview.GracePeriod(p.Pod)).killAt())
}

// strayRetry is long, because each attempt holds a worker while Docker hangs.
const strayRetry = 10 * time.Second

// awaitStrays reports why [stopper.killStrays] has failed, and takes the pod out of its Services. pod can be nil.
func (en *ender) awaitStrays(ctx context.Context, pod *corev1.Pod, entry allocs.Entry, why error) error {
	if pod == nil {
		return why
	}
	en.status.RecordSyncError(pod, why)
	status := pod.Status.DeepCopy()
	i := slices.IndexFunc(status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
	if i < 0 || len(live(entry)) > 0 { // then the stray is an ephemeral container
		return nil
	}
	status.Conditions[i] = corev1.PodCondition{
		Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: pass.ReasonFailedSync, Message: why.Error(),
		LastTransitionTime: metav1.NewTime(en.clock.Now()), ObservedGeneration: pod.Generation,
	}
	return en.status.Patch(ctx, en.observer.observe(pod, entry, true), *status)
}

// The reasons of events for pods on an unreachable client.
const (
	reasonDisconnected   = "NomadClientDisconnected"
	reasonEvictionPaused = "EvictionPaused"
)

// awaitClient reconciles a pod whose client is unreachable. The pod is not ready, so that Services send it no traffic.
// If it is deleted, it stays Terminating, and its job keeps running until the agent can stop the containers.
func (en *ender) awaitClient(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	pod := p.Pod
	en.sent.Update(pod.UID, p.Alloc.ID, forgetStop)
	reported := func(c corev1.PodCondition) bool { return c.Reason == reasonDisconnected }
	if !slices.ContainsFunc(pod.Status.Conditions, reported) {
		en.once.Event(pod, podevents.Client, corev1.EventTypeWarning, reasonDisconnected, fmt.Sprintf(
			"Nomad has lost contact with client %s. If the machine is off for good, run: %s",
			p.Alloc.NodeName, fleet.DeclareGone(p.Alloc.NodeID)))
	}
	if err := en.status.Patch(ctx, p, translate.DisconnectedStatus(pod, en.clock.Now())); err != nil {
		return 0, err
	}
	return en.evictWhenDue(ctx, p)
}

// evictWhenDue deletes a pod when its toleration of an unreachable client has ended.
func (en *ender) evictWhenDue(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	client := p.Client.ClientInfo
	if wait, due := en.evictionDue(p, client); !due {
		return wait, nil
	}
	return en.disrupt(ctx, p, pass.Because(pass.ReasonClientLost, fmt.Sprintf(
		"Nomad client %s is unreachable. The pod stays Terminating until the client returns, or until you run: %s",
		client.Name, fleet.DeclareGone(client.ID))))
}

// evictionDue reports whether a pod must leave its client now, or else when to ask again.
func (en *ender) evictionDue(p *pass.Pass, client nomadclients.ClientInfo) (wait time.Duration, due bool) {
	if p.Profile.VirtualNode != "" {
		return 0, false // Kubernetes does that for the Node of a single client
	}
	limit, forever := fleet.Toleration(p.Pod)
	if forever || p.Pod.DeletionTimestamp != nil || !fleet.Unreachable(client) {
		return 0, false // a change of the pod or the client requeues the pod
	}
	if left := client.StatusSince.Add(limit).Sub(en.clock.Now()); left > 0 {
		return left, false
	}
	wait, paused := en.fleet.MayEvict(client, &p.Profile)
	if paused {
		en.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, reasonEvictionPaused,
			"The pod is not evicted, because Nomad or most of its clients are unreachable")
	}
	return wait, wait <= 0
}
