package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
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
// and with it the pod.

// The kubelet's reasons of events.
const reasonSandboxChanged, reasonFailedSandbox = "SandboxChanged", "FailedCreatePodSandBox"

// connectedLocked reports whether a waiting container has nothing more to expect for its network.
func (r *runs) connectedLocked(name string, c *podContainer) bool {
	allocation := podruns.Allocation(name)
	if r.connecting[allocation] {
		return false
	}
	if (!c.Disconnected || c.connectedFor == c.WaitingID) && !r.Dir.Sandbox(allocation).Connecting {
		return true
	}
	r.connecting[allocation], c.connectedFor = true, c.WaitingID
	go func() {
		<-r.loaded
		for err := r.connect(r.ctx, name); err != nil; err = r.connect(r.ctx, name) {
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
	pid, started, err := r.process(ctx, assume.SandboxName(allocation))
	id := strconv.FormatInt(started.UnixNano(), 10)
	if err != nil || sandbox.ID == id && !sandbox.Connecting {
		return err
	}
	// If a container still runs, it has the pod's address in an older namespace. If one has run in this namespace,
	// it has deleted the address itself, and the plugins must not work on what it has left.
	containers, idle := r.runsOf(allocation), true
	for _, run := range containers {
		idle = idle && (run.Rebooted || run.Started.Before(started))
		if run.Running() {
			pid, _, err := r.process(ctx, run.ID)
			if err != nil {
				return err
			}
			idle = idle && pid == 0
		}
	}
	if pid != 0 && idle {
		sandbox = podruns.Sandbox{ID: id, Connecting: true}
		if err := r.Dir.WriteSandbox(allocation, sandbox); err != nil {
			return err
		}
		for name, run := range containers {
			if !run.Started.IsZero() {
				r.read(ctx, name)
			}
		}
		e := agentapi.Event{Reason: reasonSandboxChanged, Message: "Pod sandbox changed, and was connected again"}
		if sandbox.Address, err = r.connectProcess(ctx, allocation, pid); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			r.Log.Warn("connecting a pod's sandbox failed", "allocation", allocation, "error", err)
			e = agentapi.Event{Warning: true, Reason: reasonFailedSandbox, Message: "Failed to connect the pod: " + err.Error()}
		}
		r.event(name, e)
		if r.awaitPodNetwork(ctx, name, sandbox.Address); ctx.Err() != nil {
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
func (r *runs) awaitPodNetwork(ctx context.Context, name, address string) {
	dir := filepath.Join(r.Allocations, podruns.Allocation(name))
	if err := reconnect.AwaitPodNetwork(ctx, dir, address); err != nil && ctx.Err() == nil {
		r.event(name, agentapi.Event{Warning: true, Reason: "NetworkNotReady", Message: "The pod starts, but " + err.Error()})
	}
}

// connectVM returns the address of a VM with a network namespace. first is the one at its first start.
func (r *runs) connectVM(ctx context.Context, name, first string) (string, error) {
	dir := filepath.Join(r.Allocations, podruns.Allocation(name))
	address, err := reconnect.VM(ctx, dir, reconnect.PluginDirs(r.Nomad.Files()))
	if err != nil && r.rebooted(name) {
		return "", fmt.Errorf("connect the VM after a reboot: %w", err)
	} else if err != nil {
		r.Log.Warn("protecting the address of a VM failed: a reboot can end its pod", "container", name, "error", err)
	}
	return cmp.Or(address, first), nil
}

func (r *runs) rebooted(name string) bool { return r.runsOf(podruns.Allocation(name))[name].Rebooted }

// connectProcess pins the namespace first, because the plugins must never get that of a later process with this ID.
func (r *runs) connectProcess(ctx context.Context, allocation string, pid int) (address string, err error) {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return "", err
	}
	defer namespace.Close()
	if now, _, err := r.process(ctx, assume.SandboxName(allocation)); now != pid {
		return "", errors.Join(errors.New("the sandbox has ended"), err)
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd())
	return reconnect.Pod(ctx, allocation, path, reconnect.PluginDirs(r.Nomad.Files()))
}

// process returns the main process of a container, or 0, and the time of its start.
func (r *runs) process(ctx context.Context, container string) (pid int, started time.Time, err error) {
	c, err := r.Docker.ContainerInspect(ctx, container, client.ContainerInspectOptions{})
	switch {
	case errdefs.IsNotFound(err):
		return 0, started, nil
	case err != nil || c.Container.State == nil:
		return 0, started, err
	}
	started, err = time.Parse(time.RFC3339Nano, c.Container.State.StartedAt)
	return c.Container.State.Pid, started, err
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
	lost := r.Dir.Sandbox(allocation).ID != ""
	for _, run := range r.runsOf(allocation) { // Docker signals the containers when it stops, or starts after a crash
		lost = lost || run.Disconnected || run.Last() != nil && run.Last().Interrupted
	}
	if !lost {
		return
	}
	if err := reconnect.RemoveRules(allocation); err != nil {
		r.Log.Warn("deleting a pod's firewall rules failed", "allocation", allocation, "error", err)
	}
}
