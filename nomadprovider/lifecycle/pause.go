package lifecycle

import (
	"context"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

// A pause is the time in which a VM stands still for a save that may be undone.
type pause struct {
	// over is closed at its end.
	over chan struct{}
	// hooked is true if the preStop hook has run for it.
	hooked bool
}

// Pause prepares a container for an end that may not come. It runs the preStop hook, which a stop then does not repeat.
// Until resume, no probe can stop the container.
func (m *Manager) Pause(ctx context.Context, name string) (resume func()) {
	m.mu.Lock()
	c := m.containers[name]
	m.mu.Unlock()
	if c == nil {
		return func() {}
	}
	p := &pause{over: make(chan struct{})}
	c.mu.Lock()
	c.pause = p
	c.mu.Unlock()
	if c.PreStop != nil {
		ctx, cancel := context.WithDeadline(ctx, time.Now().Add(c.grace(nil)))
		defer cancel()
		if err := c.hook(ctx, c.PreStop); err != nil {
			c.Log.Debug("preStop hook failed", "container", c.name, "error", err)
			c.warn(reasonPreStop, "PreStopHook failed: container "+c.Name)
		}
		c.mu.Lock()
		p.hooked = true
		c.mu.Unlock()
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		p.hooked = false
		close(p.over)
	}
}

// lastPause returns nil if the container has had none.
func (c *container) lastPause() *pause {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pause
}

// attemptOutsidePause is [container.attempt]. It repeats a liveness or startup probe that a pause has overlapped.
func (c *container) attemptOutsidePause(ctx context.Context, p probes.Probe) (agentapi.Outcome, string, error) {
	for p.Kind != agentapi.Readiness {
		before := c.lastPause()
		if before != nil {
			select {
			case <-before.over:
			case <-ctx.Done():
				return agentapi.Unknown, "", ctx.Err()
			}
		}
		if outcome, output, err := c.attempt(ctx, p); c.lastPause() == before {
			return outcome, output, err
		}
	}
	return c.attempt(ctx, p)
}
