package pods

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// stoppedByOthers reports whether somebody has run `nomad job stop` for a pod that is not deleted. Nomad does not say who
// has stopped a job, so this excludes each reason for which the controller does it.
func (c *Controller) stoppedByOthers(p *pass) bool {
	if !p.entry.Job.Stopped || p.unconfirmed() || p.failedToStart() || c.lacksMachineType(p) || c.withdrawn(p) {
		return false
	}
	if !p.alloc.ClientTerminalStatus() && (!p.seen.Reported || !p.anyStarted()) {
		return false // a new leader may not know the reason of the previous one yet
	}
	if deadline := deadlineOf(p.pod, &p.pod.Status); !deadline.IsZero() && !p.now.Before(deadline) {
		return false
	}
	signalled := func(k *podview.Container) bool {
		last := k.Run.Last()
		return !k.Ephemeral && !(k.Init && translate.Sidecar(k.Spec)) && last != nil && last.Interrupted
	}
	if _, _, exitPending := c.statusView(p); exitPending > 0 {
		return false // that exit may have finished the pod
	}
	status := translate.Status(p.pod, p.alloc, c.facts(p))
	status.Phase = p.pod.Status.Phase // only the containers count
	return !translate.Finished(p.pod, &status) || p.containers.Any(signalled)
}
