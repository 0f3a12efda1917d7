// Package lifecycle manages the running containers on a Nomad client as a kubelet does: it runs their hooks and probes,
// and stops them.
package lifecycle

import (
	"cmp"
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

// Node gives access to the containers on the Nomad client. Its methods identify a container by its Docker name.
type Node interface {
	// Exec runs a command in a container. It returns the exit code and the output, cut to the given limit in bytes.
	// When ctx ends, it kills the command.
	Exec(ctx context.Context, container string, argv []string, limit int) (code int, output []byte, err error)
	// Network returns a function that opens connections inside a container's network namespace. The function is valid
	// until ctx ends. `host` is true if the pod uses hostNetwork.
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
	// Agent is the User-Agent header of network probes, such as kube-probe/1.35.
	Agent string
	Log   hclog.Logger
	// Changed is called when the [agentapi.State] of a container has changed. Calls can be concurrent.
	Changed func(container string)
	// Event is called for each event of a container. Calls can be concurrent.
	Event func(container string, e agentapi.Event)
	// Probed is called after each probe attempt. Calls can be concurrent.
	Probed func(container string, a agentapi.Attempt)
}

// The reasons of events, as in the kubelet (pkg/kubelet/events/event.go).
const (
	reasonKilling   = "Killing"
	reasonUnhealthy = "Unhealthy"
	reasonWarning   = "ProbeWarning"
	reasonPostStart = "FailedPostStartHook"
	reasonPreStop   = "FailedPreStopHook"
)

// Manager runs the hooks and probes of containers, and stops containers.
type Manager struct {
	Options
	managerCtx context.Context
	group      sync.WaitGroup

	mu         sync.Mutex
	containers map[string]*container // by name
}

// New returns a Manager without containers. The Manager works until ctx ends.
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
	// active is canceled as soon as Nomad or the agent begins to stop the container.
	active    context.Context
	beginStop context.CancelFunc

	mu         sync.Mutex
	checkpoint checkpoint
	dial       probes.Dial // nil until it is needed
	// deadline is the time by which the container must exit, or zero if the Manager is not stopping it.
	deadline time.Time
	// byNomad is true if Nomad is to send the stop signal, and awaitsRestart when it is time for that.
	byNomad, awaitsRestart bool
	// deadlineChanged is closed and replaced when the deadline is set or becomes earlier.
	deadlineChanged chan struct{}
	// pause is the latest one, or nil.
	pause *pause
}

// checkpoint has the hook and probe results of a running container. It is saved to a file, so that the results survive
// a restart of the agent.
type checkpoint struct {
	ID string `json:"id"`
	// PostStart is true when the postStart hook has succeeded.
	PostStart bool `json:"postStart,omitempty"`
	// PreStop is true when the preStop hook has run for the end of the pod.
	PreStop bool `json:"preStop,omitempty"`
	// Results are the results of the probes.
	Results map[agentapi.ProbeKind]bool `json:"results,omitempty"`
}

// Update receives the latest record of a container. If the container has started, Update starts its hooks and probes.
// If the container has exited, Update stops them.
func (m *Manager) Update(name string, run podruns.Run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.containers[name]
	if c != nil && (!run.Running() || c.id != run.ID) {
		c.cancel()
		delete(m.containers, name)
		c = nil
	}
	if c != nil || !run.Running() || run.Unconfirmed || len(run.Lifecycle) == 0 || m.managerCtx.Err() != nil {
		return
	}
	c = &container{
		Manager: m, name: name, id: run.ID, address: run.Address, started: run.Started, deadlineChanged: make(chan struct{}),
	}
	if err := json.Unmarshal(run.Lifecycle, &c.Container); err != nil {
		m.Log.Warn("invalid hooks and probes in container record", "container", name, "error", err)
		return
	}
	c.StopSignal = cmp.Or(c.StopSignal, run.ImageStopSignal)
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
	c.active, c.beginStop = context.WithCancel(c.ctx)
	m.containers[name] = c
	m.group.Go(func() { c.run(resumed) })
}

// State returns the results of a container's hooks and probes. For an unknown container, it reports that all of them
// have succeeded.
func (m *Manager) State(name string) agentapi.State {
	m.mu.Lock()
	c := m.containers[name]
	m.mu.Unlock()
	if c == nil {
		return agentapi.State{Passed: true, Ready: true}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	passed := c.Startup == nil || c.checkpoint.Results[agentapi.Startup]
	return agentapi.State{
		Starting: c.PostStart != nil && !c.checkpoint.PostStart, Passed: passed, AwaitsRestart: c.awaitsRestart,
		Ready: passed && (c.Readiness == nil || c.checkpoint.Results[agentapi.Readiness]),
	}
}

func (c *container) warn(reason, message string) {
	c.Event(c.name, agentapi.Event{Warning: true, Reason: reason, Message: message})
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

// run runs the postStart hook and the probes until the container ends. resumed is true if the agent has restarted and
// loaded the container's earlier hook and probe results.
func (c *container) run(resumed bool) {
	if c.PostStart != nil && !c.checkpoint.PostStart {
		err := c.hook(c.ctx, c.PostStart)
		if c.ctx.Err() != nil {
			return
		}
		if err != nil {
			// Leave the details out of the event, because the output of a command may be secret.
			c.Log.Debug("postStart hook failed", "container", c.name, "error", err)
			c.warn(reasonPostStart, "PostStartHook failed: container "+c.Name+" is stopped")
			c.end(time.Now().Add(c.grace(nil)))
			return
		}
		c.updateCheckpoint(func(s *checkpoint) { s.PostStart = true })
	}
	c.runProbes(resumed)
}
