package agent

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// allowStarts finds the waiting containers of an allocation that may start now, and lets them start.
func (r *runs) allowStarts(ctx context.Context, allocation string) {
	r.mu.Lock()
	type waiting struct{ id, sleeper string }
	ready := map[string]waiting{}
	for name, c := range r.containers {
		switch {
		case podruns.Allocation(name) != allocation:
		case c.ephemeral:
			r.preparedLocked(name, c)
		case c.WaitingID != "" && r.mayStartLocked(c, allocation) && r.connectedLocked(name, c) &&
			(!c.Inputs || r.preparedLocked(name, c)) && (!c.Mounts || mountdirs.System.Ready(allocation)) &&
			r.sandboxes.readyLocked(allocation, c) && r.policiesHoldLocked(name, c):
			ready[name] = waiting{c.WaitingID, c.Sleeper}
			c.WaitingID = "" // do not allow this start again; the next read of the record overwrites the field
		}
	}
	r.mu.Unlock()
	for name, w := range ready {
		if err := r.Dir.Allow(name, w.id); err != nil {
			r.Log.Warn("allowing container start failed", "container", name, "error", err)
		}
		if w.sleeper != "" {
			go r.stopSleeper(ctx, w.sleeper)
		}
	}
}

// stopSleeper stops a sleeper: the idle process that the runtime runs while a container waits to start.
// Nomad sees the exit and starts the container again, this time with its real program. stopSleeper sends SIGTERM
// repeatedly, because a process that has just started ignores the signal.
func (r *runs) stopSleeper(ctx context.Context, id string) {
	for {
		if _, err := r.Docker.ContainerKill(ctx, id, client.ContainerKillOptions{Signal: "SIGTERM"}); err != nil {
			return // the sleeper has ended
		}
		if !timeutil.Sleep(ctx, time.Second) {
			return
		}
	}
}

// mayStartLocked reports whether a waiting container may start or restart now.
func (r *runs) mayStartLocked(c *podContainer, allocation string) bool {
	// For a restart, the last exit code decides: the codes in Rule.Final forbid the restart. If Docker does not report
	// the code, nomad-kubelet sends it; see [runs.serveExit].
	if last := c.Last(); last != nil && !last.Replaced && len(c.Rule.Final) > 0 &&
		(last.Code == nil || slices.Contains(c.Rule.Final, *last.Code)) {
		return false
	}
	if !c.Started.IsZero() && !c.Rebooted {
		return true
	}
	// The first start waits for all containers in Rule.After. For example, init containers must exit with code 0 first.
	return !slices.ContainsFunc(c.Rule.After, func(task string) bool {
		other := r.containers[agentapi.ContainerName(allocation, task)]
		return other == nil || !other.done()
	})
}

// done reports whether the containers that wait for this one may start.
func (c *podContainer) done() bool {
	switch runs := c.Running() && !c.Unconfirmed && !c.Starting; {
	case c.markedDone:
		return true
	case c.Rule.Done == runtimespec.DoneStarted:
		return !c.Started.IsZero() && !c.Unconfirmed && !c.Rebooted
	case c.Rule.Done == runtimespec.DoneReady:
		return runs && c.Passed
	case c.Rule.Done == runtimespec.DoneHooked:
		return runs || len(c.Ends) > 0 || c.NextStart.Problem != "" || c.BusyClaim != ""
	case c.Rule.Done == runtimespec.DoneEnded:
		last := c.Last()
		return last != nil && !c.Running() && !c.Rebooted && last.Code != nil && *last.Code == 0
	}
	return false
}
