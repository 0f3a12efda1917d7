package agent

import (
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// followInputs applies a new image or size to a container. That can end its run or its back-off.
func (r *runs) followInputs(name string, run podruns.Run) {
	backsOff := run.Sleeper != "" && time.Now().Before(run.Next)
	if !run.Inputs || !run.Running() && !backsOff {
		return
	}
	allocation, task := assume.SplitContainerName(name)
	in, err := inputsOf(allocation).Read(task)
	switch {
	case err != nil:
	case !in.ImageChanged() && !in.Size.Replaces(run.Size):
		if podLags(allocation, &in.Container) {
			r.followSizes(allocation)
		}
	case backsOff:
		go r.stopSleeper(r.ctx, run.Sleeper)
	case in.ImageChanged() && !in.Init || in.Size.Restarts(run.Size):
		err = r.Lifecycle.Replace(name, run)
	default:
		r.followSizes(allocation)
	}
	if err != nil {
		r.Log.Warn("changing the image or size of a container failed", "container", name, "error", err)
	}
}
