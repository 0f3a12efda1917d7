package pods

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The agent restarts containers, but only those whose task Nomad starts again by itself. For a task that counts as
// finished, the controller asks Nomad.

// restartPatience is how long a pass waits for Nomad's answer to a restart, and the pause before the next request.
const restartPatience = 5 * time.Second

// oldAgent reports whether the agent of a placed pod is known to be from a release that restarts nothing in place.
func (c *Controller) oldAgent(p *pass) bool {
	client, _ := c.Fleet.Client(p.alloc.NodeID)
	version, err := strconv.Atoi(client.Agent)
	return err == nil && version <= agentapi.InputsProtocol
}

// awaitsInit is [podview.View.AwaitsInit] for a pod that goes on.
func (c *Controller) awaitsInit(p *pass) (awaits, possible bool) {
	awaits, possible = p.containers.AwaitsInit()
	return awaits && !p.entry.Job.Stopped && !p.alloc.ClientTerminalStatus() && !c.oldAgent(p), possible
}

// repeatInit makes Nomad run the init containers again in a new sandbox. One request may not do: Nomad skips a task
// that is just starting, and then waits for that task.
func (c *Controller) repeatInit(ctx context.Context, p *pass) (time.Duration, error) {
	if awaits, _ := c.awaitsInit(p); !awaits || !c.Fleet.AgentConnected(p.alloc.NodeID) {
		return 0, nil
	}
	if left := c.repeats.get(p.pod.UID).Add(restartPatience).Sub(p.now); left > 0 {
		return left, nil
	}
	err := requestRestart(ctx, p.alloc, c.Nomad.Allocations().RestartAllTasks)
	c.repeats.swap(p.pod.UID, c.Clock.Now())
	return restartPatience, err
}

// followsImages reports whether a changed image restarts a container of the pod.
func (c *Controller) followsImages(p *pass) bool {
	return p.hasInputs() && p.alloc != nil && !c.oldAgent(p)
}

// restartReplaced sends the stop signal through Nomad to the containers for which the agent asks.
func (c *Controller) restartReplaced(ctx context.Context, p *pass) (time.Duration, error) {
	for _, k := range p.containers {
		sent := c.replaced.get(p.pod.UID)
		if k.State != podview.Running || !k.Run.AwaitsRestart || sent[k.Task] == k.Run.ID {
			continue
		}
		restart := func(a *api.Allocation, q *api.QueryOptions) error { return c.Nomad.Allocations().Restart(a, k.Task, q) }
		if err := requestRestart(ctx, k.Alloc, restart); err != nil {
			return 0, err
		}
		c.replaced.swap(p.pod.UID, with(sent, k.Task, k.Run.ID))
		c.enqueue(p.pod.UID) // the states of the others are old by now
		break
	}
	return 0, nil
}

// requestRestart does not wait for the end of a grace period. Nomad answers only then, but goes on without the caller.
func requestRestart(ctx context.Context, a *api.Allocation, send func(*api.Allocation, *api.QueryOptions) error) error {
	ctx, cancel := context.WithTimeout(ctx, restartPatience)
	defer cancel()
	err := send(a, (&api.QueryOptions{Namespace: a.Namespace}).WithContext(ctx))
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("restart containers of allocation %s: %w", a.ID, err)
}
