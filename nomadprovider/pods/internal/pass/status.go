package pass

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// ExitTimeout limits how long the pod's status waits for the details of an exit. A running container then keeps
	// that state, but is not ready.
	ExitTimeout = 3 * time.Second
	// AgentTimeout limits the wait for details that only the agent has. They cannot be added to a status later.
	AgentTimeout = time.Minute
)

// ExitPendingSince returns since when the details of an exit are missing, or zero.
func (p *Pass) ExitPendingSince() time.Time {
	if !p.Containers.Pending() {
		return time.Time{}
	}
	return cmp.Or(p.Marks.ExitPending, p.Now)
}

// StatusView returns the containers for the pod's status. If the details of an exit are missing, it also returns how
// long the status must wait for them, and when to look again afterwards.
func (p *Pass) StatusView() (v podview.View, delay, requeueAfter time.Duration) {
	if !p.Containers.Pending() {
		return p.Containers, 0, 0
	}
	in, since := p.Seen, p.Now.Sub(p.ExitPendingSince())
	// The end of a deletion or a disruption does not wait for the agent.
	in.Impatient = since >= AgentTimeout ||
		p.Alloc != nil && p.Alloc.ClientTerminalStatus() && (p.Pod.DeletionTimestamp != nil || p.Disrupted)
	if v = podview.Of(in); !v.Pending() {
		return v, 0, 0
	}
	return v, max(0, ExitTimeout-since), max(ExitTimeout, AgentTimeout-since)
}

// Facts returns the data that [translate.Status] needs besides the pod and the allocation.
func (p *Pass) Facts() translate.Facts {
	view, _, _ := p.StatusView()
	f := view.Facts()
	f.Now, f.Ephemeral, f.Resize, f.Held = p.Now, p.Ephemeral, p.Resize, map[string]*corev1.ContainerStateWaiting{}
	for _, k := range view {
		f.Held[k.Task] = Held(k.Run.NextStart)
	}
	if p.Alloc != nil {
		f.Addresses = translate.Addresses{HostIP: p.Client.Address, HostNetwork: p.Profile.Network == translate.NetworkHost}
		f.Waiting = p.Marks.Image
	}
	return f
}

// ImageTimeout limits the wait for the image ID of a new container. The last status of a pod waits longer for a busy
// Docker, because no later one corrects it.
const ImageTimeout, lastImageTimeout = time.Second, 30 * time.Second

// ImageDelay returns how long the status update should wait for the agent to report a container's image ID. The reason
// is that a kubelet always reports a running container with its image ID.
func (p *Pass) ImageDelay() (left time.Duration) {
	timeout := ImageTimeout
	if len(podview.Live(p.Entry)) == 0 {
		timeout = lastImageTimeout
	}
	for _, k := range p.Containers {
		if p.Driver == translate.DriverDocker && (k.Run.Running() || k.Run.DockerImage != "") && k.Run.Image == "" {
			left = max(left, k.Run.Started.Add(timeout).Sub(p.Now))
		}
	}
	return left
}
