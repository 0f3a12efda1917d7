package pods

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// On the Node of a pool, a pod that fits on no client waits for room. On the Node of a single client, it fails, as it
// would on a kubelet, so that its controller tries another Node.

// refusalDelay is how long a refused pod waits before it fails. In that time, a task that is ending frees its room, and
// kube-scheduler sees the taint that [Options.Refused] causes. It also limits the rate of failed pods.
const refusalDelay = 5 * time.Second

// failsIfRefused reports whether the pod fails if it does not fit. The pod of a DaemonSet waits instead, because its
// replacement would come to the same Node.
func (p *pass) failsIfRefused() bool {
	owner := metav1.GetControllerOfNoCopy(p.pod)
	return p.profile.Client != "" && (owner == nil || owner.Kind != "DaemonSet")
}

// awaitsAgent reports whether the pod's client has yet to announce its agent. After a drain, that takes longer than
// refusalDelay. If the agent stays away, the Node is not Ready, and Kubernetes evicts the pod.
func (c *Controller) awaitsAgent(p *pass) bool {
	client, _ := c.Fleet.Client(p.profile.Client)
	return client.Ready() && client.Agent == "" && p.driver != translate.DriverMock
}

// awaitsReadiness reports whether the pod's client is not ready for new pods. As on a kubelet whose network is not
// ready, the pod waits. The Node's taint keeps further pods away.
func (c *Controller) awaitsReadiness(p *pass) bool {
	client, _ := c.Fleet.Client(p.profile.Client)
	unknown := p.profile.Network == translate.NetworkNetbridge && p.driver != translate.DriverMock &&
		!clientmeta.KnowsNamespace(client, c.Cluster, p.profile.Namespace)
	return client.Ready() && (unknown || client.Unready(p.profile.Runtimes[""], p.profile.Network) != "")
}

// refuse takes the next step for a pod that does not fit on the client of its Node.
func (c *Controller) refuse(ctx context.Context, p *pass, why string) (time.Duration, error) {
	if c.awaitsAgent(p) || c.awaitsReadiness(p) {
		c.refusals.forget(p.pod.UID)
		c.starting.forget(p.pod.UID)
		return c.awaitRoom(ctx, p, why)
	}
	now := c.Clock.Now()
	since := c.refusals.update(p.pod.UID, func(t *time.Time) { *t = cmp.Or(*t, now) })
	c.starting.forget(p.pod.UID)
	if c.Refused != nil {
		c.Refused(p.pod.Spec.NodeName)
	}
	if left := since.Add(refusalDelay).Sub(now); left > 0 {
		_, err := c.awaitRoom(ctx, p, why)
		return left, err
	}
	if p.registered {
		if placed, err := c.stopUnplaced(ctx, p.entry.Job); err != nil || placed {
			return 0, err
		}
	}
	return 0, c.fail(ctx, p, refusalReason(p.entry.Failure),
		"Pod was rejected: the Nomad client of its Node cannot run it: "+why)
}

// refusalReason returns the kubelet's reason if Nomad has found too little CPU or memory.
func refusalReason(failure *api.AllocationMetric) string {
	for _, resource := range []string{"cpu", "memory"} {
		for dimension := range cmp.Or(failure, &api.AllocationMetric{}).DimensionExhausted {
			if strings.HasPrefix(dimension, resource) {
				return "OutOf" + resource
			}
		}
	}
	return reasonUnplaced
}

// awaitRoom reports that a pod waits for room on a client.
func (c *Controller) awaitRoom(ctx context.Context, p *pass, why string) (time.Duration, error) {
	c.waitForClients(p.pod.UID)
	c.once.Event(p.pod, podevents.Client, corev1.EventTypeWarning, reasonUnplaced,
		"No Nomad client can run the pod: "+why)
	facts := c.facts(p)
	facts.Unplaced = why // starts the placementTimeout of a burst pod
	facts.Waiting = &corev1.ContainerStateWaiting{Reason: reasonCreating, Message: why}
	// Try again later, too, because a pod may have left since the pods were counted.
	return time.Minute, c.patchStatus(ctx, p, translate.Status(p.pod, nil, facts))
}
