package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"

	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubemirror"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policy"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// startPolicies starts a goroutine that enforces NetworkPolicies. The goroutine stops when ctx ends.
func (a *Agent) startPolicies(ctx context.Context) error {
	if !a.Config.NetworkPolicies {
		a.readiness.setPolicies(false)
		return nil
	}
	a.overlayAddress.publish(a.state.Own.Host, a.policiesChanged)
	e := &policy.Enforcer{
		Kube: a.Kube, Nomad: a.Nomad, Store: a.store, Bridge: a.Config.CNI.Bridge, VMs: a.localVMs,
		Changed: a.policiesChanged, Log: a.Log.Named("policies"), NameServer: a.Config.DNS.Address,
		ClusterDNS: func() []netip.Addr { return ptr.Deref(a.clusterDNS.Load(), nil) },
		Probe:      a.nameServer.firewall.address,
		Host:       a.overlayAddress.get,
	}
	e.Report = a.reportPolicies
	go func() {
		if err := e.Run(ctx); ctx.Err() == nil {
			e.Report(fmt.Errorf("the enforcement of NetworkPolicies has stopped: %w: restart the agent", err))
		}
	}()
	return nftwatch.Tables(ctx, e.Log, func(what string) { notify(e.Changed, what) }, policyrules.Table)
}

// reportPolicies takes a result of the enforcer.
func (a *Agent) reportPolicies(err error) {
	// Without the API server, the last rules hold. The client keeps its marks, which running jobs require.
	if !errors.Is(err, kubemirror.ErrStale) {
		a.readiness.setPolicies(err == nil)
	}
	if was := a.policyErr.Swap(&err); was == nil || (*was == nil) != (err == nil) {
		notify(a.networkChanged, "the state of network policies has changed")
	}
}

// reconcilePolicies returns an error if NetworkPolicies are enabled but not enforced. If they are disabled, it deletes
// their leftover nftables tables.
func (a *Agent) reconcilePolicies() error {
	if !a.Config.NetworkPolicies {
		return policyrules.Remove()
	}
	a.overlayAddress.publish(a.state.Own.Host, a.policiesChanged)
	if err := a.policyErr.Load(); err != nil {
		return *err
	}
	return errors.New("waiting for the API server")
}

// publishedAddress passes an address on to the enforcer, which has its own goroutine.
type publishedAddress struct{ now atomic.Pointer[netip.Addr] }

func (p *publishedAddress) get() netip.Addr { return ptr.Deref(p.now.Load(), netip.Addr{}) }

func (p *publishedAddress) publish(address netip.Addr, changed chan string) {
	if was := p.now.Swap(&address); was != nil && *was != address {
		notify(changed, "the overlay address has changed")
	}
}
