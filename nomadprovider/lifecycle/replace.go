package lifecycle

import (
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// Replace stops a run of a container, which then starts again whatever its restart policy is.
func (m *Manager) Replace(name string, run podruns.Run) error {
	m.mu.Lock()
	c := m.containers[name]
	m.mu.Unlock()
	if c == nil || c.id != run.ID || c.active.Err() != nil || m.Runs.StartsBlocked(name) {
		return nil
	}
	c.mu.Lock()
	// Nomad takes exit code 0 for the end of such a task, unless it has sent the signal itself.
	c.byNomad = run.Rule.Once || slices.Contains(run.Rule.Final, 0)
	err := m.Runs.MarkReplacing(name, run.ID)
	c.mu.Unlock()
	if err == nil && c.end(time.Now().Add(c.grace(nil))) {
		message := "Container " + c.Name + " definition changed, will be restarted"
		c.Event(name, agentapi.Event{Reason: reasonKilling, Message: message})
	}
	return err
}

// handOver reports whether the stop signal is left to Nomad, and asks nomad-kubelet for it.
func (c *container) handOver() bool {
	c.mu.Lock()
	awaits := c.byNomad && !c.Runs.StartsBlocked(c.name)
	c.awaitsRestart = awaits
	c.mu.Unlock()
	if awaits {
		c.Changed(c.name)
	}
	return awaits
}
