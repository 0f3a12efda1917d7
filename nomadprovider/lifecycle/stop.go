package lifecycle

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// grace returns the termination grace period of the container. If a failed probe causes the stop, pass it as p, because
// a probe can set its own grace period. Otherwise, pass nil.
func (c *container) grace(p *corev1.Probe) time.Duration {
	s := c.Grace
	if p != nil && p.TerminationGracePeriodSeconds != nil {
		s = *p.TerminationGracePeriodSeconds
	}
	return time.Duration(min(s, maxGrace)) * time.Second
}

// maxGrace is the longest grace period in seconds. It avoids an overflow of [time.Duration].
const maxGrace = 100 * 365 * 24 * 3600

// Stopping tells the Manager that Nomad has begun to stop a container. The Manager then ends the container's startup
// and liveness probes.
func (m *Manager) Stopping(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.containers[name]; c != nil {
		c.beginStop()
	}
}

// Stop stops the containers of an allocation by a deadline: first the main containers, then the sidecars in reverse
// start order. At the deadline, the remaining sidecars no longer wait for their turn. Another call can shorten the
// deadline, but cannot extend it.
func (m *Manager) Stop(allocation string, deadline time.Time) {
	for _, group := range m.stopOrder(allocation) {
		for _, c := range group {
			c.end(deadline)
		}
		for _, c := range group {
			<-c.expired(time.Time{})
		}
	}
}

// stopOrder returns the running containers in groups that stop one after the other.
func (m *Manager) stopOrder(allocation string) (groups [][]*container) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var main, sidecars []*container
	for name, c := range m.containers {
		switch {
		case podruns.Allocation(name) != allocation:
		case c.Sidecar > 0:
			sidecars = append(sidecars, c)
		default:
			main = append(main, c)
		}
	}
	slices.SortFunc(sidecars, func(a, b *container) int { return b.Sidecar - a.Sidecar })
	groups = append(groups, main)
	for _, c := range sidecars {
		groups = append(groups, []*container{c})
	}
	return groups
}

// end stops the container in the background, and kills it at the deadline. It reports whether this is the first call. A
// later call can only make the deadline earlier.
func (c *container) end(deadline time.Time) (first bool) {
	c.mu.Lock()
	first = c.deadline.IsZero()
	if first || deadline.Before(c.deadline) {
		c.deadline = deadline
		close(c.deadlineChanged)
		c.deadlineChanged = make(chan struct{})
	}
	c.mu.Unlock()
	if first {
		c.beginStop()
		c.group.Go(c.terminate)
	}
	return first
}

// terminate runs the preStop hook, sends the stop signal, and sends SIGKILL at the deadline.
func (c *container) terminate() {
	if err := c.Runs.MarkStopping(c.name, c.id); err != nil {
		c.Log.Warn("recording the stop of a container failed", "container", c.name, "error", err)
	}
	c.mu.Lock()
	hookDue := c.PreStop != nil && !c.checkpoint.PreStop && (c.pause == nil || !c.pause.hooked)
	c.mu.Unlock()
	if hookDue {
		ctx, cancel := context.WithCancel(c.ctx)
		done := make(chan error, 1)
		c.group.Go(func() { done <- c.hook(ctx, c.PreStop) })
		select {
		case err := <-done:
			if c.ctx.Err() != nil {
				break
			}
			if c.Runs.StartsBlocked(c.name) { // after a failed probe, the next agent may let the container live on
				c.updateCheckpoint(func(s *checkpoint) { s.PreStop = true })
			}
			if err != nil {
				c.Log.Debug("preStop hook failed", "container", c.name, "error", err)
				c.warn(reasonPreStop, "PreStopHook failed: container "+c.Name)
			}
		case <-c.expired(time.Time{}):
		}
		cancel()
	}
	if !c.handOver() {
		c.signal(cmp.Or(c.StopSignal, "SIGTERM"))
	}
	<-c.expired(time.Now().Add(podtime.MinimumGrace))
	for c.ctx.Err() == nil { // retries because the Docker engine may be unavailable
		c.signal("SIGKILL")
		timeutil.Sleep(c.ctx, podtime.MinimumGrace)
	}
}

func (c *container) signal(signal string) {
	if err := c.Node.Signal(c.ctx, c.name, signal); err != nil && c.ctx.Err() == nil {
		c.Log.Warn("sending signal to container failed", "container", c.name, "signal", signal, "error", err)
	}
}

// expired returns a channel that is closed at c.deadline or at the given time, whichever is later. If the container
// exits, the channel is closed at once.
func (c *container) expired(earliest time.Time) <-chan struct{} {
	done := make(chan struct{})
	c.group.Go(func() {
		defer close(done)
		for {
			c.mu.Lock()
			deadline, changed := c.deadline, c.deadlineChanged
			c.mu.Unlock()
			if deadline.Before(earliest) {
				deadline = earliest
			}
			select {
			case <-time.After(time.Until(deadline)):
				return
			case <-changed:
			case <-c.ctx.Done():
				return
			}
		}
	})
	return done
}
