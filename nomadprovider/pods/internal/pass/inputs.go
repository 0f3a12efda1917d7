package pass

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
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
