package autoscale

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file decides whether a pod waits for a pool, and what it needs.

const (
	// schedulerPatience is how long a pod may lack a verdict of kube-scheduler. It gets none while it waits for a volume.
	schedulerPatience = 10 * time.Second
	// burstMemory is how long an answer of the [BurstRule] is reused.
	burstMemory = 5 * time.Second
)

// podState is what a pool remembers of a pod.
type podState struct {
	// oversubscribed and load.pod are the inputs of load and refusal.
	oversubscribed bool
	load           load
	// refusal is why no new client would run the pod.
	refusal string

	mayBurst bool
	askedAt  time.Time
	// roomSince is since when the pod has waited although a client seems to have room.
	roomSince time.Time
	unused    unused
	// reported is the reason of the pod's last event.
	reported string
	seenAt   time.Time
}

// state returns the state of a pod, and translates the pod if it has changed.
func (v *view) state(pod *corev1.Pod) *podState {
	st := v.pods[pod.UID]
	if st == nil {
		st = &podState{}
		v.pods[pod.UID] = st
	}
	st.seenAt = v.now
	if st.load.pod == pod && st.oversubscribed == v.profile.MemoryOversubscription {
		return st
	}
	st.oversubscribed = v.profile.MemoryOversubscription
	in := translate.Inputs{Cluster: "dryrun", Node: config.Profile(v.Config), Offline: true}
	in.Node.MemoryOversubscription = st.oversubscribed
	var job *api.Job
	if err := panics.Catch(func() error {
		result, err := admission.Admit(pod, in)
		if err == nil {
			job, st.refusal = result.Job, checkPod(pod, &v.Config, v.template)
		}
		return err
	}); err != nil {
		st.refusal = "the virtual node would reject the pod: see nomad-kubelet translate"
	}
	need := podSize(pod, job)
	st.load = load{pod: pod, size: need, requests: need.requests(), avoids: avoidanceOf(pod)}
	st.load.runtime = in.Node.Runtimes[ptr.Deref(pod.Spec.RuntimeClassName, "")]
	return st
}

// unschedulableSince returns when kube-scheduler first found no node for a pod.
func unschedulableSince(pod *corev1.Pod) (_ time.Time, ok bool) {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Reason == corev1.PodReasonUnschedulable {
			return c.LastTransitionTime.Time, true
		}
	}
	return time.Time{}, false
}

// waits reports whether a pod without a client wants to run in a pool. bursting is true if it must burst first.
func waits(pod *corev1.Pod, n *config.VirtualNode, now time.Time) (yes, bursting bool) {
	owner, chosen := metav1.GetControllerOfNoCopy(pod), pod.Spec.NodeSelector[nodelabels.VirtualNode]
	switch {
	case pod.DeletionTimestamp != nil, owner != nil && owner.Kind == "DaemonSet":
		return false, false
	case pod.Spec.NodeName != "":
		moves := n.HasNode(pod.Spec.NodeName) && room.Movable(pod) // when another client has room
		return (pod.Spec.NodeName == n.Name || moves) && pod.Status.Phase == corev1.PodPending, false
	case len(pod.Spec.SchedulingGates) > 0, cmp.Or(chosen, n.Name) != n.Name,
		!n.HasNode(cmp.Or(pod.Status.NominatedNodeName, n.Name)):
		return false, false
	}
	since, unschedulable := unschedulableSince(pod)
	taints := podfit.Untolerated(pod, *n.Taints)
	if len(taints) == 0 {
		return unschedulable || chosen != "" || now.Sub(pod.CreationTimestamp.Time) > schedulerPatience, false
	}
	opened, _ := n.BurstTaint()
	return n.Burst != nil && len(taints) == 1 && taints[0].MatchTaint(&opened) && unschedulable &&
		now.Sub(since) >= n.Burst.After.Duration, true
}

// mayBurst asks the [BurstRule].
func (s *Scaler) mayBurst(ctx context.Context, v *view, st *podState, claims []claimcheck.Storage) bool {
	if v.now.Sub(st.askedAt) >= burstMemory {
		st.mayBurst, st.askedAt = (*s.burst.Load())(ctx, st.load.pod, claims, v.Config.Name), v.now
	}
	return st.mayBurst
}

// withKeeper adds the job that a new local volume brings with it.
func withKeeper(l load, claims []claimcheck.Storage) *load {
	isNew := func(s claimcheck.Storage) bool { return s.Volume == nil && s.Kind() == claimcheck.Own }
	if slices.ContainsFunc(claims, isNew) {
		job := keeperSize()
		l.size.milliCPU += job.milliCPU
		l.size.memoryMB += job.memoryMB
		l.size.diskMB += job.diskMB
	}
	return &l
}
