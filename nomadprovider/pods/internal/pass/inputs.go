package pass

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Layout returns the layout of the pod's job, or that of a new job.
func (p *Pass) Layout() int {
	if p.Registered {
		return p.Entry.Job.Layout
	}
	return translate.Layout(p.Pod, &p.Profile)
}

func (p *Pass) HasInputs() bool {
	return p.Driver == translate.DriverDocker && p.Layout() >= translate.LayoutInputs
}

// AwaitsInputs reports whether a container of the pod may start soon.
func (p *Pass) AwaitsInputs() bool {
	return p.HasInputs() && (slices.ContainsFunc(p.Containers, (*podview.Container).MayStart) ||
		len(p.Containers) < len(ContainersOf(p.Pod))+len(p.Pod.Spec.EphemeralContainers))
}

// Held returns the state of a container that the agent holds back, or nil.
func Held(s agentapi.Start) *corev1.ContainerStateWaiting {
	switch s.Problem {
	case "":
		return nil
	case agentapi.ProblemPull:
		return translate.PullFailure(&corev1.Container{Image: s.Image}, Truncate(s.Message, 2000), uint64(s.Failures))
	}
	return &corev1.ContainerStateWaiting{Reason: string(s.Problem), Message: Truncate(s.Message, 2000)}
}

// oldAgent reports whether the agent of a placed pod is known to be from a release that restarts nothing in place.
func (p *Pass) oldAgent() bool {
	return agentversion.Parse(p.Client.Agent).Lacks(agentversion.RestartInPlace)
}

// Repeat is [podview.View.Repeat] for a pod that goes on.
func (p *Pass) Repeat() (podview.Repeat, *podview.Container) {
	state, first := p.Containers.Repeat()
	if state == podview.RepeatNone || p.Entry.Job.Stopped || p.Alloc.ClientTerminalStatus() || p.oldAgent() {
		return podview.RepeatNone, nil
	}
	return state, first
}

// FollowsImages reports whether a changed image restarts a container of the pod.
func (p *Pass) FollowsImages() bool {
	return p.HasInputs() && p.Alloc != nil && !p.oldAgent()
}

// Allocatable returns [translate.Inputs.Allocatable]. Before the placement, the values are 0, and no container gets
// them.
func (p *Pass) Allocatable() corev1.ResourceList {
	if !p.HasInputs() || p.Alloc != nil && p.Client.ID != p.Alloc.NodeID {
		return nil
	}
	return fleet.Allocatable(p.Client.ClientInfo, &p.Profile)
}

// WithAddresses returns a copy of p for the downward API. Its pod has the current annotations, and the IP addresses of
// the current allocation. The status in p may still have the addresses of an earlier allocation.
func (p *Pass) WithAddresses() *Pass {
	out, pod := *p, *p.Current
	out.Pod = &pod
	pod.Status.PodIP, pod.Status.HostIP = "", ""
	if p.Alloc != nil {
		pod.Status.HostIP = p.Client.Address
		if p.Alloc.NetworkStatus != nil {
			pod.Status.PodIP = p.Alloc.NetworkStatus.Address
		} else if p.KnowsAddress() && !p.AgentPod().HostNetwork {
			pod.Status.PodIP = p.Pod.Status.PodIP
		}
	}
	return &out
}
