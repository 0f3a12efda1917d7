package pods

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file connects the controller to package podclaims.

func (c *Controller) newKeeper() *podclaims.Keeper {
	return &podclaims.Keeper{
		Cluster: c.Cluster, Kube: c.Kube, Nomad: c.Nomad, Ledger: c.Ledger, Fleet: c.Fleet, Agents: c.agents,
		Events: c.once, Log: c.Log, Claims: c.objects.Claims, Enqueue: c.queue.Add, Await: c.queue.waitForClients,
		Namespaces: c.pods.namespaces, Clock: c.Clock, Pod: c.pods.get,
		Entry: func(uid types.UID) allocs.Entry {
			entry, _ := c.jobs.Get(uid)
			return c.observer.withConfirmedEnds(entry)
		},
		OwnKernel: func(pod *corev1.Pod) bool {
			entry, _ := c.jobs.Get(pod.UID)
			admitted := c.observer.admitted(pod, entry.Job)
			return admitted.Sandbox || admitted.VMPod
		},
		Watch:  func(pod *corev1.Pod) bool { return c.deliverer.watch(pod) },
		Mounts: &podclaims.Mounts{Fleet: c.Fleet, Agents: c.agents, Sent: c.sent, Enqueue: c.queue.Add},
	}
}

func forClaims(p *pass.Pass) podclaims.Pod {
	return podclaims.Pod{
		Pod: p.Pod, VM: p.Driver == translate.DriverQemu, Profile: &p.Profile, Entry: p.Entry, Alloc: p.Alloc,
		MayHaveRun: p.MayHaveRun(), Address: p.Admitted.Address,
	}
}

// loadLedger tells the Keeper about the jobs from before this leader.
func (c *Controller) loadLedger(ctx context.Context) {
	c.claims.Load(ctx, podclaims.Existing{
		UIDs: c.jobs.UIDs, Admit: c.observer.loadRecord, Lost: c.observer.lostPods, Address: c.observer.keptAddress,
		IsVM: func(pod *corev1.Pod) bool { return c.observer.driver(pod) == translate.DriverQemu },
	})
}

// awaitsLedger reports whether the pass of a pod must wait for [Controller.loadLedger], which then requeues the pod.
func (c *Controller) awaitsLedger(uid types.UID, pod *corev1.Pod) bool {
	if c.Ledger.Complete() || pod != nil && !reservation.HasClaims(pod) {
		return false
	}
	c.queue.waitForClients(uid)
	if c.Ledger.Complete() {
		return false
	}
	c.queue.backlog.keep(uid)
	return true
}
