// Package lifecycle manages the running containers on a Nomad client as a kubelet does: it runs their hooks and probes,
// and stops them.
package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

// Node gives access to the containers on the Nomad client. Containers have the same names as in package podruns.
type Node interface {
	// Exec runs a command in a container. It returns the exit code and the output, cut to the given limit in bytes.
	// When ctx ends, it kills the command.
	Exec(ctx context.Context, container string, argv []string, limit int) (code int, output []byte, err error)
	// Network returns a function that connects from the network of a container. The function is valid until ctx ends.
	// host is true for a container in the client's network.
	Network(ctx context.Context, container string, host bool) (probes.Dial, error)
	// Signal sends a signal to the main process of a container. It returns no error if the container is not running.
	Signal(ctx context.Context, container, signal string) error
}

// Options configures a Manager. All fields are required.
type Options struct {
	Node Node
	// Runs is the directory with the records of the containers. The Manager stores its checkpoints there.
	Runs podruns.Dir
	// HostAddress is the client's IP address.
	HostAddress string
	// Agent is the user agent of network probes, such as kube-probe/1.35.
	Agent string
	Log   hclog.Logger
	// Changed is called when the [State] of a container has changed. Calls can be concurrent.
	Changed func(container string)
	// Event is called for each event of a container. Calls can be concurrent.
	Event func(container string, e Event)
	// Probed is called after each probe attempt. Calls can be concurrent.
	Probed func(container string, a probes.Attempt)
}

// Event is a Kubernetes event of a container, as a kubelet records it.
type Event struct {
	Warning bool   `json:"warning,omitempty"`
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// The kubelet's reasons (pkg/kubelet/events/event.go).
const (
	reasonKilling   = "Killing"
	reasonUnhealthy = "Unhealthy"
	reasonWarning   = "ProbeWarning"
	reasonPostStart = "FailedPostStartHook"
	reasonPreStop   = "FailedPreStopHook"
)

// State has the results of a container's hooks and probes since its latest start.
type State struct {
	// Starting is true until the postStart hook has succeeded.
	Starting bool `json:"starting,omitempty"`
	// Passed is true if the startup probe has succeeded, or if there is none.
	Passed bool `json:"passed,omitempty"`
	// Ready is true if Passed is true and the readiness probe, if any, reports success.
	Ready bool `json:"ready,omitempty"`
}

// Manager runs the hooks and probes of containers, and stops containers.
type Manager struct {
	Options
	managerCtx context.Context
	group      sync.WaitGroup

	mu         sync.Mutex
	containers map[string]*container // by name
}

// New returns a Manager without containers. It works until ctx ends.
func New(ctx context.Context, o Options) *Manager {
	return &Manager{Options: o, managerCtx: ctx, containers: map[string]*container{}}
}

// Wait waits until all goroutines have ended. The caller must first cancel the context that it passed to [New].
func (m *Manager) Wait() { m.group.Wait() }

// container is a running container, from its start to its exit. Each restart creates a new value.
type container struct {
	*Manager
	podspec.Container
	name, id string
	address  string
	started  time.Time
	ctx      context.Context // canceled when the container exits
	cancel   context.CancelFunc

	mu         sync.Mutex
	checkpoint checkpoint
	set        *probes.Set
	network    probes.Dial // nil until it is needed
	// deadline is the time by which the container must exit, or zero if the Manager is not stopping it.
	deadline time.Time
	// deadlineChanged is closed and replaced when the deadline is set or becomes earlier.
	deadlineChanged chan struct{}
	// stopping is true if Nomad stops the container.
	stopping bool
}

// checkpoint has the hook and probe results of a running container. It is saved to a file, so that the results survive
// a restart of the agent.
type checkpoint struct {
	ID string `json:"id"`
	// PostStart is true when the postStart hook has succeeded.
	PostStart bool `json:"postStart,omitempty"`
	// Results are the results of the probes.
	Results map[probes.Kind]bool `json:"results,omitempty"`
}

// Update starts or stops managing a container according to its record.
func (m *Manager) Update(name string, run podruns.Run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.containers[name]
	if c != nil && (!run.Running() || c.id != run.ID) {
		c.cancel()
		delete(m.containers, name)
		c = nil
	}
	if c != nil || !run.Running() || len(run.Lifecycle) == 0 || m.managerCtx.Err() != nil {
		return
	}
	c = &container{
		Manager: m, name: name, id: run.ID, address: run.Address, started: run.Started, deadlineChanged: make(chan struct{}),
	}
	if err := json.Unmarshal(run.Lifecycle, &c.Container); err != nil {
		m.Log.Warn("invalid hooks and probes in container record", "container", name, "error", err)
		return
	}
	if c.HostNetwork {
		c.address = m.HostAddress
	}
	if err := m.Runs.ReadCheckpoint(name, &c.checkpoint); err != nil {
		m.Log.Warn("reading container checkpoint failed", "container", name, "error", err)
	}
	resumed := c.checkpoint.ID == c.id
	if !resumed {
		c.checkpoint = checkpoint{ID: c.id}
	}
	c.ctx, c.cancel = context.WithCancel(m.managerCtx)
	m.containers[name] = c
	m.group.Go(func() { c.run(resumed) })
}

// State returns the state of a container. An unknown container has the state of one without hooks and probes.
func (m *Manager) State(name string) State {
	m.mu.Lock()
	c := m.containers[name]
	m.mu.Unlock()
	if c == nil {
		return State{Passed: true, Ready: true}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	passed := c.Startup == nil || c.checkpoint.Results[probes.Startup]
	return State{
		Starting: c.PostStart != nil && !c.checkpoint.PostStart, Passed: passed,
		Ready: passed && (c.Readiness == nil || c.checkpoint.Results[probes.Readiness]),
	}
}

// updateCheckpoint changes the checkpoint and saves it.
func (c *container) updateCheckpoint(f func(*checkpoint)) {
	c.mu.Lock()
	f(&c.checkpoint)
	err := c.Runs.WriteCheckpoint(c.name, c.checkpoint)
	c.mu.Unlock()
	if err != nil {
		c.Log.Warn("writing container checkpoint failed", "container", c.name, "error", err)
	}
	c.Changed(c.name)
}

// run runs the postStart hook and the probes until the container ends. The argument is true if the agent has restarted
// and found a checkpoint for the running container.
func (c *container) run(resumed bool) {
	if c.PostStart != nil && !c.checkpoint.PostStart {
		err := c.hook(c.ctx, c.PostStart)
		if c.ctx.Err() != nil {
			return
		}
		if err != nil {
			// The output of a command may be secret, so the event does not contain it.
			c.Log.Debug("postStart hook failed", "container", c.name, "error", err)
			c.Event(c.name, Event{true, reasonPostStart, "PostStartHook failed: container " + c.Name + " is stopped"})
			c.end(time.Now().Add(c.grace(nil)))
			return
		}
		c.updateCheckpoint(func(s *checkpoint) { s.PostStart = true })
	}
	if c.Liveness == nil && c.Readiness == nil && c.Startup == nil {
		return
	}
	set := probes.NewSet(c.ctx, prober{c}, clock.RealClock{}, c.reported, func(a probes.Attempt) { c.Probed(c.name, a) })
	c.mu.Lock()
	c.set = set
	c.mu.Unlock()
	c.updateProbes(resumed)
	<-c.ctx.Done()
	set.Wait()
}

// updateProbes selects the probes that run now, as pkg/kubelet/prober does. Liveness and readiness probes start after
// the startup probe has succeeded. While a container is being stopped, only its readiness probe runs.
func (c *container) updateProbes(resumed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.set == nil {
		return
	}
	stopping := !c.deadline.IsZero() || c.stopping
	var list []probes.Probe
	add := func(kind probes.Kind, p *corev1.Probe) {
		if p == nil {
			return
		}
		spec := c.spec(kind, p)
		spec.Run, spec.StartedAt = c.id, c.started
		if result, ok := c.checkpoint.Results[kind]; ok {
			spec.Known = &result
		} else if resumed && kind == probes.Liveness {
			spec.Known = new(true)
		}
		list = append(list, spec)
	}
	switch {
	case c.Startup != nil && !c.checkpoint.Results[probes.Startup]:
		if !stopping {
			add(probes.Startup, c.Startup)
		}
	default:
		add(probes.Readiness, c.Readiness)
		if !stopping {
			add(probes.Liveness, c.Liveness)
		}
	}
	c.set.Update(list)
}

// reported handles the report of a probe.
func (c *container) reported(r probes.Report) {
	if c.ctx.Err() != nil {
		return
	}
	output := r.Output
	if len(output) > maxEvent {
		output = output[:maxEvent] + " ..."
	}
	switch r.Outcome {
	case probes.Failure:
		c.Event(c.name, Event{true, reasonUnhealthy, fmt.Sprintf("%s probe failed: %s", r.Kind, output)})
	case probes.Warning:
		c.Event(c.name, Event{true, reasonWarning, fmt.Sprintf("%s probe warning: %s", r.Kind, output)})
	case probes.Unknown:
		message := fmt.Sprintf("%s probe errored and resulted in unknown state: %s", r.Kind, output)
		c.Event(c.name, Event{true, reasonUnhealthy, message})
	}
	if r.Result == nil {
		return
	}
	c.updateCheckpoint(func(s *checkpoint) {
		if s.Results == nil {
			s.Results = map[probes.Kind]bool{}
		}
		s.Results[r.Kind] = *r.Result
	})
	switch {
	case r.Kind == probes.Startup && *r.Result:
		c.updateProbes(false)
	case r.Kind != probes.Readiness && !*r.Result:
		c.unhealthy(r.Kind)
	}
}

// maxEvent is the maximum length of a probe's output in an event, in bytes.
const maxEvent = 900

// unhealthy stops the container after its liveness or startup probe has failed.
func (c *container) unhealthy(kind probes.Kind) {
	probe, what := c.Liveness, "liveness"
	if kind == probes.Startup {
		probe, what = c.Startup, "startup"
	}
	message := fmt.Sprintf("Container %s failed %s probe", c.Name, what)
	if c.Restarts {
		message += ", will be restarted"
	}
	if c.end(time.Now().Add(c.grace(probe))) {
		c.Event(c.name, Event{false, reasonKilling, message})
	}
}

// grace returns the termination grace period of the container. p is the probe that has failed, nil for none.
func (c *container) grace(p *corev1.Probe) time.Duration {
	s := c.Grace
	if p != nil && p.TerminationGracePeriodSeconds != nil {
		s = *p.TerminationGracePeriodSeconds
	}
	return time.Duration(min(s, maxGrace)) * time.Second
}

// maxGrace is the longest grace period in seconds. It avoids an overflow of [time.Duration].
const maxGrace = 100 * 365 * 24 * 3600

// Stopping tells the Manager that Nomad stops a container.
func (m *Manager) Stopping(name string) {
	m.mu.Lock()
	c := m.containers[name]
	m.mu.Unlock()
	if c != nil {
		c.mu.Lock()
		c.stopping = true
		c.mu.Unlock()
		c.updateProbes(false)
	}
}

// Stop stops the containers of an allocation by a deadline: first the main containers, then the sidecars in reverse
// start order. Another call can shorten the deadline, but cannot extend it.
func (m *Manager) Stop(allocation string, deadline time.Time) {
	for _, group := range m.stopOrder(allocation) {
		for _, c := range group {
			c.end(deadline)
		}
		for _, c := range group {
			<-c.ctx.Done()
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

// end stops the container by a deadline, in the background. It returns false if the container is already being stopped;
// then it only moves the deadline to an earlier time.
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
		c.group.Go(func() {
			c.updateProbes(false)
			c.terminate()
		})
	}
	return first
}

// minimumGrace is the minimum time between the stop signal and SIGKILL, even if the preStop hook used up the grace
// period (pkg/kubelet/kuberuntime/kuberuntime_container.go, minimumGracePeriodInSeconds).
const minimumGrace = 2 * time.Second

// terminate runs the preStop hook, sends the stop signal, and sends SIGKILL at the deadline.
func (c *container) terminate() {
	if c.PreStop != nil {
		ctx, cancel := context.WithCancel(c.ctx)
		done := make(chan error, 1)
		c.group.Go(func() { done <- c.hook(ctx, c.PreStop) })
		select {
		case err := <-done:
			if err != nil && c.ctx.Err() == nil {
				c.Log.Debug("preStop hook failed", "container", c.name, "error", err)
				c.Event(c.name, Event{true, reasonPreStop, "PreStopHook failed: container " + c.Name})
			}
		case <-c.expired(time.Time{}):
		}
		cancel()
	}
	signal := c.StopSignal
	if signal == "" {
		signal = "SIGTERM"
	}
	c.signal(signal)
	<-c.expired(time.Now().Add(minimumGrace))
	for c.ctx.Err() == nil { // retries because the Docker engine may be unavailable
		c.signal("SIGKILL")
		select {
		case <-time.After(minimumGrace):
		case <-c.ctx.Done():
		}
	}
}

func (c *container) signal(signal string) {
	if err := c.Node.Signal(c.ctx, c.name, signal); err != nil && c.ctx.Err() == nil {
		c.Log.Warn("sending signal to container failed", "container", c.name, "signal", signal, "error", err)
	}
}

// expired returns a channel that is closed when the container exits, or when both c.deadline and the given time have
// passed.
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

// hook runs a lifecycle hook.
func (c *container) hook(ctx context.Context, h *corev1.LifecycleHandler) error {
	switch {
	case h.Exec != nil:
		code, _, err := c.Node.Exec(ctx, c.name, h.Exec.Command, 0)
		if err == nil && code != 0 {
			err = fmt.Errorf("the command ended with exit code %d", code)
		}
		return err
	case h.Sleep != nil:
		select {
		case <-time.After(time.Duration(h.Sleep.Seconds) * time.Second):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	case h.HTTPGet != nil:
		return c.get(ctx, h.HTTPGet)
	}
	return errors.New("unsupported hook: it must be exec, httpGet or sleep")
}
