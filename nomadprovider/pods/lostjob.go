package pods

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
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
	// clients has the IDs of the clients that may have the containers.
	clients []string
	// blocked is when the agent has agreed to start no more containers.
	blocked time.Time
}

// hadJob reports whether an unfinished pod has been placed.
func hadJob(pod *corev1.Pod) bool { return !finished(pod) && translate.AllocID(&pod.Status) != "" }

// lostAllocation reports whether Nomad has nothing left of a pod that may run, and will not place it again. Its garbage
// collection can take the allocation of a lost client before the job.
func (p *pass) lostAllocation() bool {
	return hadJob(p.pod) && p.alloc == nil && (!p.registered || p.entry.Job.Stopped)
}

// endLost takes the next step to end a pod with a [pass.lostAllocation].
func (c *Controller) endLost(ctx context.Context, p *pass) (time.Duration, error) {
	uid, alloc := p.pod.UID, translate.AllocID(&p.pod.Status)
	id := translate.JobID(c.Cluster, uid)
	message := fmt.Sprintf("Nomad no longer has allocation %s of job %s: it was purged, or Nomad lost its state", alloc, id)
	var clients []string
	if _, knowsClients := c.Fleet.Client(""); knowsClients && p.driver != translate.DriverMock {
		if clients = c.clientsOfLost(p.pod); len(clients) == 0 {
			return c.awaitLost(ctx, p, "", message)
		}
	}
	for _, client := range clients {
		if !c.Fleet.Purged(client) && !c.Fleet.AgentConnected(client) {
			return c.awaitLost(ctx, p, client, message)
		}
	}
	if p.pod.Status.Reason != reasonLost && !p.registered {
		if err := c.confirmLost(ctx, p.profile.Namespace, id); err != nil {
			return 0, err
		}
	}
	c.once.Event(p.pod, podevents.Client, corev1.EventTypeWarning, reasonLost, message)
	for _, client := range clients {
		runs := c.runsOfLost(p.pod, client)
		if len(runs) == 0 || c.Fleet.Purged(client) {
			continue
		}
		if err := c.patchStatus(ctx, p, translate.DisruptedStatus(p.pod, reasonLost, message, p.now)); err != nil {
			return 0, err
		}
		if err := c.askAgent(ctx, uid, agents.Pod{Client: client, Allocation: alloc}, gracePeriod(p.pod)); err != nil {
			return 0, fmt.Errorf("stop allocation %s: %w", alloc, err)
		}
		l := c.lostJobs.update(uid, func(l *lostJob) {
			if l.blocked.IsZero() {
				l.blocked = p.now
			}
		})
		// The report of a start may be on its way.
		if p.now.Sub(l.blocked) < lostRetry || (podview.Activity{Runs: runs, Current: true}).MayRun() {
			return lostRetry, nil
		}
	}
	if p.pod.DeletionTimestamp != nil {
		return 0, c.removePod(ctx, p, translate.FailedStatus(p.pod, nil, reasonLost, message, c.facts(p)))
	}
	return 0, c.fail(ctx, p, reasonLost, message)
}

// awaitLost reports that nobody can confirm the end of a pod's containers. id is empty if their client is unknown.
func (c *Controller) awaitLost(ctx context.Context, p *pass, id, message string) (time.Duration, error) {
	client, _ := c.Fleet.Client(id)
	if client.ID == "" {
		message += fmt.Sprintf(". Nomad does not have its client either, where it may still run. If that machine is off "+
			"for good, run: kubectl delete pod --force -n %s %s", p.pod.Namespace, p.pod.Name)
	} else {
		message += fmt.Sprintf(". It may still run until the agent on client %s answers. If that machine is off for "+
			"good, run: %s", client.Name, fleet.DeclareGone(client.ID))
	}
	c.once.Event(p.pod, podevents.Client, corev1.EventTypeWarning, reasonLost, message)
	if err := c.patchStatus(ctx, p, translate.DisconnectedStatus(p.pod, p.now)); err != nil {
		return 0, err
	}
	if _, due := c.evictionDue(p, client); due {
		return lostRetry, c.deletePod(ctx, p.pod, nil)
	}
	return lostRetry, nil
}

// runsOfLost returns the records that the agent of a client has of the allocation in a pod's status.
func (c *Controller) runsOfLost(pod *corev1.Pod, client string) map[string]agentapi.Run {
	var names []string
	for _, ct := range containersOf(pod) {
		names = append(names, agentapi.ContainerName(translate.AllocID(&pod.Status), translate.TaskName(ct.Name)))
	}
	runs, _ := c.agents.Runs(client, names)
	return runs
}

// clientsOfLost returns the IDs of the clients that may have the containers of a pod without a job. Unless an agent has
// reported them, only the name or the address of their client is known, and neither is unique.
func (c *Controller) clientsOfLost(pod *corev1.Pod) (ids []string) {
	name := pod.Annotations[translate.AnnotationClient]
	for _, client := range c.Fleet.Clients() {
		if len(c.runsOfLost(pod, client.ID)) > 0 {
			ids = []string{client.ID}
			break
		}
		if client.Name == name || name == "" && client.HostIP == pod.Status.HostIP {
			ids = append(ids, client.ID)
		}
	}
	if h, _ := c.Ledger.Get(pod.UID); h.Client != "" && !slices.Contains(ids, h.Client) {
		if _, gone := c.Fleet.Client(h.Client); !gone {
			ids = append(ids, h.Client)
		}
	}
	return c.lostJobs.update(pod.UID, func(l *lostJob) {
		if len(ids) > 0 { // otherwise, they may have been purged
			l.clients = ids
		}
	}).clients
}

// lostPods is [podclaims.Existing.Lost]. Of several clients, it names one whose agent has not answered.
func (c *Controller) lostPods() map[*corev1.Pod]string {
	lost := map[*corev1.Pod]string{}
	for node := range c.nodes {
		for _, pod := range c.Pods(node) {
			if _, registered := c.jobs.Get(pod.UID); registered || !hadJob(pod) {
				continue
			}
			lost[pod] = ""
			for _, client := range c.clientsOfLost(pod) {
				if lost[pod] == "" || !c.Fleet.AgentConnected(client) {
					lost[pod] = client
				}
			}
		}
	}
	return lost
}

// confirmLost checks that a job no longer exists, and returns an error if the job exists or the check fails. It asks
// Nomad directly, because the controller's job cache can be out of date.
func (c *Controller) confirmLost(ctx context.Context, namespace, id string) error {
	_, _, err := c.Nomad.Jobs().Info(id, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	switch {
	case err == nil:
		return fmt.Errorf("job %s exists, but its event has not arrived yet", id)
	case !connect.NotFound(err):
		return fmt.Errorf("read job %s: %w", id, err)
	}
	return nil
}
