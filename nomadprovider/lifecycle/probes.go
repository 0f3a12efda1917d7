package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

// runProbes runs the container's probes, as pkg/kubelet/prober does. The startup probe must succeed before the other
// probes start. While the container is being stopped, only the readiness probe runs.
//
// The argument `resumed` is true if the agent has restarted and found saved hook or probe results for this container.
func (c *container) runProbes(resumed bool) {
	started := func() bool { return c.Startup == nil || ptr.Deref(c.result(agentapi.Startup), false) }
	if !started() {
		c.runProbe(c.active, agentapi.Startup, c.Startup, nil)
		if resumed = false; !started() {
			return
		}
	}
	c.group.Go(func() { c.runProbe(c.ctx, agentapi.Readiness, c.Readiness, c.result(agentapi.Readiness)) })
	alive := c.result(agentapi.Liveness)
	if alive == nil && resumed {
		alive = new(true) // the checkpoint has a liveness result only after a failure
	}
	c.runProbe(c.active, agentapi.Liveness, c.Liveness, alive)
}

// runProbe runs the probe p periodically. It does nothing if p is nil. The argument `known` is the probe's result from
// before the agent restarted, or nil.
func (c *container) runProbe(ctx context.Context, kind agentapi.ProbeKind, p *corev1.Probe, known *bool) {
	if p != nil {
		probe := probes.Probe{Probe: *p, Container: c.Name, Kind: kind, StartedAt: c.started, Known: known}
		probes.Run(ctx, c.attemptOutsidePause, probe, c.reported)
	}
}

// result returns the recorded result of a probe, or nil if it has none.
func (c *container) result(kind agentapi.ProbeKind) *bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if result, ok := c.checkpoint.Results[kind]; ok {
		return &result
	}
	return nil
}

// attempt runs a probe once in the container. It is a [probes.Prober].
func (c *container) attempt(ctx context.Context, p probes.Probe) (agentapi.Outcome, string, error) {
	if p.Exec == nil {
		network, err := c.network()
		if err != nil {
			return agentapi.Unknown, "", err
		}
		return network.Probe(ctx, p)
	}
	limited, cancel := context.WithTimeout(ctx, p.Timeout())
	defer cancel()
	code, output, err := c.Node.Exec(limited, c.name, p.Exec.Command, probes.MaxOutput)
	switch {
	case err != nil && ctx.Err() == nil && errors.Is(limited.Err(), context.DeadlineExceeded):
		command := strings.Join(p.Exec.Command, " ")
		return agentapi.Failure, fmt.Sprintf("command timed out: %q timed out after %s", command, p.Timeout()), nil
	case err != nil:
		return agentapi.Unknown, "", err
	case code != 0:
		return agentapi.Failure, string(output), nil
	}
	return agentapi.Success, string(output), nil
}

// network returns the container's network, for probes and hooks.
func (c *container) network() (n probes.Network, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dial == nil {
		c.dial, err = c.Node.Network(c.ctx, c.name, c.HostNetwork)
	}
	return probes.Network{UserAgent: c.Agent, Dial: c.dial, Host: c.address, Ports: c.Ports}, err
}

// reported handles the outcome of one probe attempt. It records events and saves the probe's result. It stops the
// container if a liveness or startup probe has failed.
func (c *container) reported(r probes.Report) {
	c.Probed(c.name, r.Attempt)
	if c.ctx.Err() != nil {
		return
	}
	output := r.Output
	if len(output) > maxEvent {
		output = output[:maxEvent] + " ..."
	}
	switch r.Outcome {
	case agentapi.Failure:
		c.warn(reasonUnhealthy, fmt.Sprintf("%s probe failed: %s", r.Kind, output))
	case agentapi.Warning:
		c.warn(reasonWarning, fmt.Sprintf("%s probe warning: %s", r.Kind, output))
	case agentapi.Unknown:
		message := fmt.Sprintf("%s probe errored and resulted in unknown state: %s", r.Kind, output)
		c.warn(reasonUnhealthy, message)
	}
	if r.Result == nil {
		return
	}
	c.updateCheckpoint(func(s *checkpoint) {
		if s.Results == nil {
			s.Results = map[agentapi.ProbeKind]bool{}
		}
		s.Results[r.Kind] = *r.Result
	})
	if r.Kind != agentapi.Readiness && !*r.Result {
		c.unhealthy(r.Kind)
	}
}

// maxEvent is the maximum length of a probe's output in an event, in bytes.
const maxEvent = 900

// unhealthy stops the container after its liveness or startup probe has failed.
func (c *container) unhealthy(kind agentapi.ProbeKind) {
	probe, what := c.Liveness, "liveness"
	if kind == agentapi.Startup {
		probe, what = c.Startup, "startup"
	}
	message := fmt.Sprintf("Container %s failed %s probe", c.Name, what)
	if c.Restarts {
		message += ", will be restarted"
	}
	if c.end(time.Now().Add(c.grace(probe))) {
		c.Event(c.name, agentapi.Event{Reason: reasonKilling, Message: message})
	}
}
