package pass

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// withdrawn reports whether a leader has begun to remove the job. If Nomad has placed the job meanwhile, it can be
// replaced only if it cannot have started without the pod's files.
func (p *Pass) withdrawn() bool {
	if p.Entry.Job.Stopped && len(p.Entry.Allocs) == 0 && room.IsStuck(p.Pod) && p.Marks.Registered.IsZero() {
		return true // an earlier leader may have begun
	}
	last := p.Marks.Withdrawn
	return last != 0 && p.Entry.Job.CreateIndex <= last &&
		(p.Alloc == nil || !p.MayHaveRun() || p.Driver == translate.DriverMock) // a mock runs nothing
}

// stoppedByOthers reports whether somebody has run `nomad job stop` for a pod that is not deleted. Nomad does not say
// who has stopped a job, so this excludes each reason for which the controller does it.
func (p *Pass) stoppedByOthers() bool {
	if !p.Entry.Job.Stopped || p.Unconfirmed() || p.FailedToStart() || p.withdrawn() {
		return false
	}
	if _, lacks := p.LacksMachineType(); lacks {
		return false
	}
	if !p.Alloc.ClientTerminalStatus() && (!p.Seen.Reported || !p.AnyStarted()) {
		return false // a new leader may not know the reason of the previous one yet
	}
	if deadline := DeadlineOf(p.Pod, &p.Pod.Status); !deadline.IsZero() && !p.Now.Before(deadline) {
		return false
	}
	signalled := func(k *podview.Container) bool {
		last := k.Run.Last()
		return !k.Ephemeral && !(k.Init && translate.Sidecar(k.Spec)) && last != nil && last.Interrupted
	}
	if _, _, exitPending := p.StatusView(); exitPending > 0 {
		return false // that exit may have finished the pod
	}
	status := translate.Status(p.Pod, p.Alloc, p.Facts())
	status.Phase = p.Pod.Status.Phase // only the containers count
	return !translate.Finished(p.Pod, &status) || p.Containers.Any(signalled)
}
