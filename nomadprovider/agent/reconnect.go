package agent

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// If the runtime finds a sandbox without an address, it asks the agent for permission to start. The agent tries once to
// connect that sandbox, and then lets the containers start in their order. If it has failed, so does the first start,
// and with it the pod. After a reboot, Nomad 1.9.5 and later can connect the pod first. Then the agent only waits for
// the pod network.

// The kubelet's reasons of events.
const reasonSandboxChanged, reasonFailedSandbox = "SandboxChanged", "FailedCreatePodSandBox"

// connectedLocked reports whether a waiting container has nothing more to expect for its network.
func (r *runs) connectedLocked(name string, c *podContainer) bool {
	allocation := podruns.Allocation(name)
	if r.connecting[allocation] {
		return false
	}
	step := r.connect
	switch sandbox := r.Dir.Sandbox(allocation); {
	case c.Disconnected && c.connectedFor != c.WaitingID, sandbox.Connecting:
		c.connectedFor = c.WaitingID
	case c.Rebooted && !c.Disconnected && sandbox.ID == "" && !r.awaited[allocation]: // Nomad has connected the pod
		r.awaited[allocation] = true
		step = func(ctx context.Context, name string) error {
			r.awaitPodNetwork(ctx, name)
			return ctx.Err()
		}
	default:
		return true
	}
	r.connecting[allocation] = true
	go func() {
		<-r.loaded
		for err := step(r.ctx, name); err != nil; err = step(r.ctx, name) {
			r.Log.Warn("examining a pod's sandbox failed, retrying", "allocation", allocation, "error", err)
			if !timeutil.Sleep(r.ctx, time.Second) {
				return
			}
		}
		r.mu.Lock()
		delete(r.connecting, allocation)
		r.mu.Unlock()
		r.allowStarts(r.ctx, allocation)
	}()
	return false
}

// connect connects the sandbox of a container if it is new. It returns only the errors that are worth another call.
func (r *runs) connect(ctx context.Context, name string) error {
	allocation := podruns.Allocation(name)
	sandbox := r.Dir.Sandbox(allocation)
	pause, err := r.process(ctx, assume.SandboxName(allocation))
	if err != nil || sandbox.ID == pause.id() && !sandbox.Connecting {
		return err
	}
	// If a container still runs, it has the pod's address in an older namespace. If one has run in this namespace,
	// it has deleted the address itself, and the plugins must not work on what it has left.
	containers, idle := r.runsOf(allocation), true
	for _, run := range containers {
		idle = idle && (run.Rebooted || run.Started.Before(pause.started))
		if run.Running() {
			main, err := r.process(ctx, run.ID)
			if err != nil {
				return err
			}
			idle = idle && main.pid == 0
		}
	}
	if pause.pid != 0 && idle {
		sandbox = podruns.Sandbox{ID: pause.id(), Connecting: true}
		if err := r.Dir.WriteSandbox(allocation, sandbox); err != nil {
			return err
		}
		for name, run := range containers {
			if !run.Started.IsZero() {
				r.read(ctx, name)
			}
		}
		e := agentapi.Event{Reason: reasonSandboxChanged, Message: "Pod sandbox changed, and was connected again"}
		plugins := reconnect.PluginDirs(r.Nomad.Files())
		if sandbox.Address, err = reconnect.Pod(ctx, allocation, pause.namespace, plugins); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			r.Log.Warn("connecting a pod's sandbox failed", "allocation", allocation, "error", err)
			e = agentapi.Event{Warning: true, Reason: reasonFailedSandbox, Message: "Failed to connect the pod: " + err.Error()}
		}
		r.event(name, e)
		if r.awaitPodNetwork(ctx, name); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if !sandbox.Connecting {
		return nil
	}
	sandbox.Connecting = false
	return r.Dir.WriteSandbox(allocation, sandbox)
}

// awaitPodNetwork gives up with an event, because a pod may not need what is missing.
func (r *runs) awaitPodNetwork(ctx context.Context, name string) {
	dir := filepath.Join(r.Allocations, podruns.Allocation(name))
	if err := reconnect.AwaitPodNetwork(ctx, dir); err != nil && ctx.Err() == nil {
		r.event(name, agentapi.Event{Warning: true, Reason: reasonNetworkNotReady, Message: err.Error()})
	}
}

// connectVM returns the address of a VM with a network namespace. first is the one at its first start.
func (r *runs) connectVM(ctx context.Context, name, first string) (string, error) {
	dir := filepath.Join(r.Allocations, podruns.Allocation(name))
	former := ""
	if run := r.runsOf(podruns.Allocation(name))[name]; run.Rebooted {
		former = run.Address
	}
	address, err := reconnect.VM(ctx, dir, former, reconnect.PluginDirs(r.Nomad.Files()))
	if err != nil && r.rebooted(name) {
		return "", fmt.Errorf("connect the VM after a reboot: %w", err)
	} else if err != nil {
		r.Log.Warn("protecting the address of a VM failed: a reboot can end its pod", "container", name, "error", err)
	}
	return cmp.Or(address, first), nil
}

func (r *runs) rebooted(name string) bool { return r.runsOf(podruns.Allocation(name))[name].Rebooted }

// renameSandboxes corrects the CNI results of the sandboxes that an earlier release has connected.
func (r *runs) renameSandboxes(ctx context.Context) {
	connected := map[string]bool{}
	r.mu.Lock()
	for name := range r.containers {
		connected[podruns.Allocation(name)] = true
	}
	r.mu.Unlock()
	for allocation := range connected {
		id := r.Dir.Sandbox(allocation).ID
		if id == "" {
			continue
		}
		pause, err := r.process(ctx, assume.SandboxName(allocation))
		for ; err != nil; pause, err = r.process(ctx, assume.SandboxName(allocation)) { // Docker is down
			if !timeutil.Sleep(ctx, time.Second) {
				return
			}
		}
		if pause.id() != id || pause.namespace == "" {
			continue
		}
		if err := reconnect.Rename(allocation, pause.namespace); err != nil {
			r.Log.Warn("correcting a pod's CNI result failed: a restart of Nomad can disconnect the pod",
				"allocation", allocation, "error", err)
		}
	}
}

// A mainProcess is the first process of a container.
type mainProcess struct {
	pid     int // 0 if the container does not run
	started time.Time
	// namespace is the path of the container's own network namespace. Docker never reuses it.
	namespace string
}

// id returns the [podruns.Sandbox.ID] of a pause container.
func (p mainProcess) id() string { return strconv.FormatInt(p.started.UnixNano(), 10) }

func (r *runs) process(ctx context.Context, container string) (p mainProcess, err error) {
	c, err := r.Docker.ContainerInspect(ctx, container, client.ContainerInspectOptions{})
	switch {
	case errdefs.IsNotFound(err):
		return p, nil
	case err != nil || c.Container.State == nil:
		return p, err
	}
	if p.pid = c.Container.State.Pid; c.Container.NetworkSettings != nil {
		p.namespace = c.Container.NetworkSettings.SandboxKey
	}
	p.started, err = time.Parse(time.RFC3339Nano, c.Container.State.StartedAt)
	return p, err
}

// runsOf returns the records of an allocation's containers, by name.
func (r *runs) runsOf(allocation string) map[string]podruns.Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[string]podruns.Run{}
	for name, c := range r.containers {
		if podruns.Allocation(name) == allocation {
			all[name] = c.Run.Run
		}
	}
	return all
}

// removeRules deletes the firewall rules that Nomad leaves behind if an allocation has lost its first sandbox.
func (r *runs) removeRules(allocation string) {
	r.mu.Lock()
	own := false
	for name, c := range r.containers {
		own = own || c.namespaces != "" && podruns.Allocation(name) == allocation
	}
	r.mu.Unlock()
	lost := r.Dir.Sandbox(allocation).ID != ""
	for _, run := range r.runsOf(allocation) { // Docker signals the containers when it stops, or starts after a crash
		lost = lost || run.Disconnected || run.Last() != nil && run.Last().Interrupted
	}
	if !lost || own {
		return
	}
	if err := reconnect.RemoveRules(allocation); err != nil {
		r.Log.Warn("deleting a pod's firewall rules failed", "allocation", allocation, "error", err)
	}
}
