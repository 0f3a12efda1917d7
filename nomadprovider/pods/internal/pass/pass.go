package pass

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Pass is the input of one reconcile pass: a snapshot of a pod and its Nomad job.
type Pass struct {
	Pod *corev1.Pod
	Now time.Time
	// Entry has the pod's jobs and allocations.
	Entry allocs.Entry
	// Registered is true if Nomad has the pod's job.
	Registered bool
	// Alloc is the pod's allocation, or nil if there is none.
	Alloc *api.Allocation
	// Admitted is what the pod was admitted with. If the pod has a job, pod and profile agree with it.
	Admitted admission.Record
	// Current is the pod with its current annotations.
	Current *corev1.Pod
	// Profile describes the pod's virtual node.
	Profile translate.NodeProfile
	// Driver is the Nomad task driver of the pod's containers.
	Driver string
	// Containers is the view of the containers, and seen its input.
	Containers podview.View
	Seen       podview.Input
	// Ephemeral is the result of [Controller.syncEphemeral].
	Ephemeral map[string]translate.EphemeralFacts
	// Resize has the sizes of the containers; see resize.go.
	Resize podsize.State
	// Disrupted is true if the pod must end; see disruption.go.
	Disrupted bool
	// Lost is true if Nomad has given up an allocation of the pod. Its containers may still run; see unreachable.go.
	Lost bool
	// Surplus is true if Nomad has placed the new pod on a client that is full.
	Surplus bool
	// Pressured is true if Nomad has placed the new pod on a client that has disk pressure.
	Pressured bool
}

// PodAlloc returns the allocation that runs the pod. It looks for the allocation ID from the pod's status, and falls
// back to the oldest allocation.
func PodAlloc(pod *corev1.Pod, entry allocs.Entry) *api.Allocation {
	id := translate.AllocID(&pod.Status)
	for _, a := range entry.Allocs {
		if a.ID == id {
			return a
		}
	}
	if len(entry.Allocs) > 0 {
		return entry.Allocs[0]
	}
	return nil
}

func (p *Pass) AnyStarted() bool { return p.Containers.Any((*podview.Container).HasStarted) }

// MayHaveRun reports whether the pod's allocation may have used its volumes.
func (p *Pass) MayHaveRun() bool {
	return p.AnyStarted() || !podclaims.NeedsFiles(p.Entry.Job, p.Driver == translate.DriverQemu)
}

// FailedToStart reports whether the allocation has ended with a start failure before any container of the pod has run.
func (p *Pass) FailedToStart() bool {
	return p.Containers.Any((*podview.Container).StartFailed) && p.Alloc.ClientTerminalStatus() &&
		!p.Containers.Any((*podview.Container).MayHaveStarted)
}

// Unconfirmed reports whether it is unknown if the pod's containers run.
func (p *Pass) Unconfirmed() bool {
	return p.Alloc != nil && p.Alloc.ClientStatus == api.AllocClientStatusUnknown
}

// Ending reports whether the pod is terminating or has ended. Its ephemeral containers must then end, too.
func (p *Pass) Ending() bool {
	return p.Pod.DeletionTimestamp != nil || podview.Finished(p.Pod) || p.Entry.Job.ID == "" || p.Entry.Job.Stopped ||
		p.Alloc != nil && p.Alloc.ClientTerminalStatus()
}

// VMWaits reports whether the pod's qemu is waiting for the agent to start the VM, for example because the disk image
// is still being downloaded. A waiting qemu ignores a graceful shutdown, so the caller must kill it.
func (p *Pass) VMWaits() bool {
	waits := func(k *podview.Container) bool {
		return k.Run.Started.IsZero() || k.Run.Sleeper != "" || k.Run.Rebooted
	}
	return p.Driver == translate.DriverQemu && p.Seen.Reported && p.Containers.Any(waits)
}

// AgentPod returns the value that identifies the pod in requests to the agent.
func (p *Pass) AgentPod() agents.Pod {
	host := p.Pod.Spec.HostNetwork || p.Profile.Network == translate.NetworkHost
	return agents.Pod{Client: p.Alloc.NodeID, Allocation: p.Alloc.ID, HostNetwork: host}
}

// KnowsAddress reports whether the pod's status has the current address of its allocation, if there is one.
func (p *Pass) KnowsAddress() bool {
	s := &p.Pod.Status
	differs := func(k *podview.Container) bool { return k.Run.Running() && cmp.Or(k.Run.Address, s.PodIP) != s.PodIP }
	return translate.AllocID(s) == p.Alloc.ID && (s.PodIP != "" || p.Driver == translate.DriverMock) &&
		!slices.ContainsFunc(p.Containers, differs)
}

// LacksNetwork reports whether the pass needs a network status that Nomad's list has omitted. Reading it costs a
// request, so the pod's status replaces it if possible. A VM also needs its name servers.
func (p *Pass) LacksNetwork() bool {
	a := p.Alloc
	return a != nil && a.NetworkStatus == nil && !p.AgentPod().HostNetwork &&
		(a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusUnknown) &&
		(p.Driver == translate.DriverQemu || !p.KnowsAddress())
}

// ContainersOf returns the pod's init containers and containers, in this order.
func ContainersOf(pod *corev1.Pod) []*corev1.Container {
	out := make([]*corev1.Container, 0, len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			out = append(out, &list[i])
		}
	}
	return out
}

// DeletedByForce reports whether a pod is gone, or is kept only by its finalizers.
func DeletedByForce(pod *corev1.Pod) bool {
	return pod.DeletionGracePeriodSeconds != nil && *pod.DeletionGracePeriodSeconds == 0
}

// LostAllocation reports whether Nomad lacks the allocation of an unfinished pod. It can still have the job: garbage
// collection takes the allocation of a lost client first, and a snapshot can be from before the placement.
func LostAllocation(pod *corev1.Pod, entry allocs.Entry) bool {
	id := translate.AllocID(&pod.Status)
	own := func(a *api.Allocation) bool { return a.ID == id }
	return id != "" && !podview.Finished(pod) && !slices.ContainsFunc(entry.Allocs, own)
}

func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n] + " ..."
}
