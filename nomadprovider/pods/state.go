package pods

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
)

// steps has the memory of each step. Only the named file writes it. Others may read it, or make the step start over.
type steps struct {
	silences  perpod.Map[silence]  // silent.go
	deletions perpod.Map[deletion] // delete.go
}

// forget deletes everything that the controller knows of a pod, unless the pod still holds claims.
func (c *Controller) forget(uid types.UID) {
	if _, held := c.Ledger.Get(uid); held {
		return
	}
	c.status.Forget(uid)
	c.claims.Forget(uid)
	c.probes.forget(uid)
	for _, step := range []interface{ Forget(types.UID) }{
		&c.placer.evaluations, &c.runner.repeats, &c.runner.replaced, &c.resizer.growths, &c.observer.admissions, &c.deliverer.annotated,
		&c.placer.avoided, &c.deliverer.projections, &c.deliverer.files,
		&c.stopper.endings, &c.deletions,
		&c.starter.invalidJobs, &c.ender.lostJobs, &c.silences,
	} {
		step.Forget(uid)
	}
	c.observer.forget(uid)
	c.deliverer.forget(uid)
	c.placer.forget(uid)
	c.stopper.forget(uid)
	c.debugger.forget(uid)
	c.starter.forget(uid)
	c.resizer.forget(uid)
	c.runner.forget(uid)
	c.ender.forget(uid)
	c.sent.Forget(uid)
	c.once.Forget(uid)
	c.objects.Release(uid)
	c.queue.drop(uid)
}
