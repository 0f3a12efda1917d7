package agent

import (
	"context"
	"net/netip"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policywait"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podnet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// In the pod network, a container or a VM starts only when netbridge has written the NetworkPolicies of its pod. So
// the pod cannot be Ready before. Restarts in the same network do not wait, and nothing here affects what runs.

// reasonNetworkNotReady is the kubelet's reason of an event.
const reasonNetworkNotReady = "NetworkNotReady"

// newInNetwork reports whether the next start is the first one since the pod was connected.
func newInNetwork(run podruns.Run) bool { return run.Started.IsZero() || run.Rebooted }

// policiesHoldLocked reports whether a waiting container has its NetworkPolicies, or needs none. If it has to wait,
// allowStarts is called afterwards.
func (r *runs) policiesHoldLocked(name string, c *podContainer) bool {
	allocation, id := podruns.Allocation(name), c.WaitingID
	if !newInNetwork(c.Run.Run) || c.policiesHoldFor == id || !podnet.Has(allocation, c.namespaces) {
		return true
	}
	address := r.Dir.Sandbox(allocation).Address
	if address == "" && c.Disconnected {
		return true // the start fails, and with it the pod
	}
	if c.policiesAwaitedFor == id {
		return false
	}
	c.policiesAwaitedFor = id
	waits := func() bool { return r.runsOf(allocation)[name].WaitingID == id }
	go func() {
		if address == "" {
			address = reconnect.Address(allocation)
		}
		hold := r.awaitPolicies(r.ctx, name, address, waits)
		r.mu.Lock()
		if hold && c.policiesAwaitedFor == id {
			c.policiesHoldFor = id
		}
		r.mu.Unlock()
		r.allowStarts(r.ctx, allocation)
	}()
	return false
}

// awaitPoliciesOfVM returns when a VM with an address may boot, or will not boot any more.
func (r *runs) awaitPoliciesOfVM(ctx context.Context, name, address string) error {
	run, err := r.Dir.Read(name)
	connected := func() bool { return podnet.Has(podruns.Allocation(name), "") }
	if err == nil && newInNetwork(run) && connected() {
		r.awaitPolicies(ctx, name, address, connected)
		return ctx.Err()
	}
	return err
}

// awaitPolicies reports whether the policies of an address hold. It gives up when waits returns false.
func (r *runs) awaitPolicies(ctx context.Context, name, address string, waits func() bool) bool {
	ip, err := netip.ParseAddr(address)
	return err != nil || policywait.Await(ctx, policywait.Pod{
		Address: ip, NomadFiles: r.Nomad.Files,
		Wanted: func() bool { return waits() && !r.Dir.StartsBlocked(name) },
		Warn: func(message string) {
			r.Log.Warn("a pod waits for its NetworkPolicies", "container", name, "address", address)
			r.event(name, agentapi.Event{Warning: true, Reason: reasonNetworkNotReady, Message: message})
		},
	})
}
