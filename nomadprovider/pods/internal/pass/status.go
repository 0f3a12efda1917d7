package pass

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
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
func (p *Pass) ImageDelay(now time.Time) (left time.Duration) {
	timeout := ImageTimeout
	if len(podview.Live(p.Entry)) == 0 {
		timeout = lastImageTimeout
	}
	for _, k := range p.Containers {
		if p.Driver == translate.DriverDocker && (k.Run.Running() || k.Run.DockerImage != "") && k.Run.Image == "" {
			left = max(left, k.Run.Started.Add(timeout).Sub(now))
		}
	}
	return left
}

// DeadlineOf returns when the pod's activeDeadlineSeconds expires, or zero if the pod has no deadline yet.
func DeadlineOf(pod *corev1.Pod, s *corev1.PodStatus) time.Time {
	if pod.Spec.ActiveDeadlineSeconds == nil || s.StartTime == nil {
		return time.Time{}
	}
	return s.StartTime.Add(time.Duration(*pod.Spec.ActiveDeadlineSeconds) * time.Second)
}

// expiry returns the pod's deadline by the clock of its client, or zero if the agent has not reported it.
func (p *Pass) expiry() (at time.Time) {
	for _, k := range p.Containers {
		at = podtime.Earlier(at, k.Run.Expiry)
	}
	return at.Truncate(time.Second) // like the times in a status
}

// lastEnd returns the time of the most recent container exit, or zero if there is none. It ignores sidecars.
func lastEnd(pod *corev1.Pod, s *corev1.PodStatus) (end time.Time) {
	for _, st := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses) {
		sidecar := slices.ContainsFunc(pod.Spec.InitContainers, func(ct corev1.Container) bool {
			return ct.Name == st.Name && translate.Sidecar(&ct)
		})
		if t := st.State.Terminated; t != nil && !sidecar && t.FinishedAt.After(end) {
			end = t.FinishedAt.Time
		}
	}
	return end
}

// DeadlineExceeded is why a pod fails after its activeDeadlineSeconds.
var DeadlineExceeded = Because("DeadlineExceeded", "Pod was active on the node longer than the specified deadline")

// ActiveDeadline returns the time until the pod's activeDeadlineSeconds expires (0 if there is no limit), and whether
// it has expired. A pod that has ended before its deadline never expires.
func (p *Pass) ActiveDeadline(s *corev1.PodStatus, now time.Time) (left time.Duration, expired bool) {
	deadline := DeadlineOf(p.Pod, s)
	if deadline.IsZero() {
		return 0, false
	}
	end := lastEnd(p.Pod, s)
	if !end.IsZero() && !p.Marks.Expired &&
		(p.Alloc != nil && p.Alloc.ClientTerminalStatus() || translate.Finished(p.Pod, s)) {
		// The end is by the client's clock.
		return 0, !now.Before(deadline) && !end.Before(cmp.Or(p.expiry(), deadline))
	}
	left = deadline.Sub(now)
	return max(left, 0), left <= 0
}
