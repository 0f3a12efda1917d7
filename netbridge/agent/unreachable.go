package agent

import (
	"net/netip"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// unreachableRanges returns the ranges whose packets must not follow the default route of a kind of machine. PodSubnets
// also have machines. The range of Services needs a route, or the machine's own calls would not reach kube-proxy's rules.
func unreachableRanges(s fabric.Settings, kind string) []netip.Prefix {
	if kind == fabric.KindNomad {
		return s.Overlay()
	}
	return []netip.Prefix{s.BurstCIDR, s.HostCIDR}
}

// setUnreachable writes their routes as soon as the settings are known. It needs neither a claim nor the device. The
// backend keeps these routes afterwards, and reports its errors.
func (a *Agent) setUnreachable(s fabric.Settings) {
	for _, p := range unreachableRanges(s, a.Config.Node.Kind) {
		if err := routes.NewTable().Apply(nil, routes.Op{Route: routes.Route{Dst: p, Unreachable: true}}); err != nil {
			a.Log.Warn("writing an unreachable route failed", "range", p, "error", err)
		}
	}
}
