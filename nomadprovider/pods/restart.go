package pods

import (
	"context"
	"errors"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
)

// The agent restarts containers, but only those whose task Nomad starts again by itself. For a task that counts as
// finished, the controller asks Nomad.

// repeatRequest is the latest request of [runner.repeatInit].
type repeatRequest struct {
	at time.Time
	// after is the Docker ID of the first init container's last run.
	after string
}

// repeatInit makes Nomad run the init containers again in a new sandbox.
func (rn *runner) repeatInit(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	state, first := p.Repeat()
	if state == podview.RepeatNone || !p.Client.Connected {
		return 0, nil
	}
	pause := 2 * jobs.RestartPatience
	if state == podview.RepeatFinished {
		pause = time.Minute // Nomad's report can be late, and a second request would block the tasks for good
	}
	if last := rn.repeats.Get(p.Pod.UID); last.after == first.Run.ID && p.Now.Sub(last.at) < pause {
		return last.at.Add(pause).Sub(p.Now), nil
	}
	if state == podview.RepeatFinished {
		err = rn.jobs.RestartAll(ctx, p.Alloc)
	}
	for _, k := range p.Containers {
		if state == podview.RepeatPending && k.HoldsBack(first) {
			err = errors.Join(err, rn.jobs.RestartTask(ctx, k))
		}
	}
	if err == nil {
		rn.repeats.Swap(p.Pod.UID, repeatRequest{rn.clock.Now(), first.Run.ID})
	}
	return pause, err
}

// restartReplaced sends the stop signal through Nomad to the containers for which the agent asks.
func (rn *runner) restartReplaced(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	for _, k := range p.Containers {
		sent := rn.replaced.Get(p.Pod.UID)
		if k.State != podview.Running || !k.Run.AwaitsRestart || sent[k.Task] == k.Run.ID {
			continue
		}
		if err := rn.jobs.RestartTask(ctx, k); err != nil {
			return 0, err
		}
		rn.replaced.Swap(p.Pod.UID, perpod.With(sent, k.Task, k.Run.ID))
		rn.queue.Add(p.Pod.UID) // the states of the others are old by now
		break
	}
	return 0, nil
}
