package pods

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// A stray is a container that has outlived its allocation; see [podview.Activity.Strays]. Until the agent has killed
// it, its pod does not end, gets no new job, and keeps its volumes.

// strayRetry is long, because each attempt holds a worker while Docker hangs.
const strayRetry = 10 * time.Second

// killStrays has the agent kill the strays of a pod. It does not wait for a client that is lost or has no agent.
func (sp *stopper) killStrays(ctx context.Context, uid types.UID, entry allocs.Entry) error {
	all := slices.Clone(entry.Allocs)
	for _, job := range entry.Ephemeral {
		all = append(all, job.Allocs...)
	}
	for _, a := range all {
		if !a.ClientTerminalStatus() || sp.sent.Get(uid, a.ID).StraysKilled || !sp.observer.expectsAgent(a.NodeID) {
			continue
		}
		if client, _ := sp.fleet.Client(a.NodeID); fleet.Unreachable(client) {
			continue
		}
		names := sp.observer.activity(a).Strays(a)
		for _, name := range names {
			if err := sp.agents.KillStray(ctx, a.NodeID, name); err != nil {
				return fmt.Errorf("a container may still run on Nomad client %s: start Docker and the agent there: %w",
					a.NodeName, err)
			}
		}
		if len(names) > 0 {
			sp.sent.Update(uid, a.ID, func(r *podagents.Record) { r.StraysKilled = true })
		}
	}
	return nil
}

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
