package pods

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// stoppedByOthers reports whether somebody has run `nomad job stop` for a pod that is not deleted. Nomad does not say who
// has stopped a job, so this excludes each reason for which the controller does it.
func (c *Controller) stoppedByOthers(p *pass.Pass) bool {
	if !p.Entry.Job.Stopped || p.Unconfirmed() || p.FailedToStart() || c.lacksMachineType(p) || c.withdrawn(p) {
		return false
	}
	if !p.Alloc.ClientTerminalStatus() && (!p.Seen.Reported || !p.AnyStarted()) {
		return false // a new leader may not know the reason of the previous one yet
	}
	if deadline := pass.DeadlineOf(p.Pod, &p.Pod.Status); !deadline.IsZero() && !p.Now.Before(deadline) {
		return false
	}
	signalled := func(k *podview.Container) bool {
		last := k.Run.Last()
		return !k.Ephemeral && !(k.Init && translate.Sidecar(k.Spec)) && last != nil && last.Interrupted
	}
	if _, _, exitPending := c.statusView(p); exitPending > 0 {
		return false // that exit may have finished the pod
	}
	status := translate.Status(p.Pod, p.Alloc, c.facts(p))
	status.Phase = p.Pod.Status.Phase // only the containers count
	return !translate.Finished(p.Pod, &status) || p.Containers.Any(signalled)
}
