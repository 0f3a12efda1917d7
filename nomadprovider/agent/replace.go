package agent

import (
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// followImage ends the run or the back-off of a container whose image has changed.
func (r *runs) followImage(name string, run podruns.Run) {
	backsOff := run.Sleeper != "" && time.Now().Before(run.Next)
	if !run.Inputs || !run.Running() && !backsOff {
		return
	}
	allocation, task := assume.SplitContainerName(name)
	in, err := inputsOf(allocation).Read(task)
	switch {
	case err != nil || !in.ImageChanged():
	case backsOff:
		go r.stopSleeper(r.ctx, run.Sleeper)
	case !in.Init:
		err = r.Lifecycle.Replace(name, run)
	}
	if err != nil {
		r.Log.Warn("changing the image of a container failed", "container", name, "error", err)
	}
}
