package pods

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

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
