package agent

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/dnsprobe"
)

// firewallCheck finds out whether the firewall of a client lets pods reach the name server. A client without a firewall
// gets no probe.
type firewallCheck struct {
	probe *dnsprobe.Probe
	// source is the probe's address, which the enforcer of NetworkPolicies lets through.
	source atomic.Pointer[netip.Addr]
	warned bool
}

func (f *firewallCheck) address() netip.Addr { return ptr.Deref(f.source.Load(), netip.Addr{}) }

// run returns an error if a firewall is in the way. It calls changed when the probe gets an address.
func (f *firewallCheck) run(
	server netip.AddrPort, bridge string, blocks []netip.Prefix, changed func(), log hclog.Logger,
) error {
	firewalls := dnsprobe.Firewalls()
	if len(firewalls) == 0 || len(blocks) == 0 {
		return nil
	}
	if f.probe != nil && !f.probe.Connected(bridge, blocks[0]) {
		f.probe.Close()
		f.probe = nil
	}
	if f.probe == nil {
		f.source.Store(new(dnsprobe.Address(blocks[0])))
		changed()
		var err error
		if f.probe, err = dnsprobe.Open(bridge, blocks[0]); err != nil {
			if !f.warned {
				log.Warn("cannot check whether the firewall lets pods reach the name server", "error", err)
			}
			f.warned = true
			return nil
		}
	}
	if err := f.probe.Ask(server); err != nil {
		return fmt.Errorf("a firewall keeps pods from the name server at %s: %w: accept UDP and TCP from %s to that "+
			"address and port in the chain %s", server, err, bridge, strings.Join(firewalls, ", "))
	}
	return nil
}
