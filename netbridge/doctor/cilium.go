package doctor

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// checkCilium warns if the overlay device has a name that Cilium does not skip. Cilium's settings are not visible on
// the machine.
func checkCilium(s *fabric.Settings, h host) []report.Check {
	r := report.Report{}
	r.OK(atCluster, "plugin", "Cilium; node ports may need settings (docs/network/topology.md#cilium)")
	overlay := func(a netip.Prefix) bool { return s != nil && s.HostCIDR.Contains(a.Addr()) }
	for _, l := range h.links {
		if strings.HasPrefix(l.name, "cni") || !slices.ContainsFunc(l.addrs, overlay) {
			continue
		}
		r.Add(report.Check{
			Where: atCluster, What: "device " + l.name, Result: report.Warn,
			Found:  "Cilium takes it for one of the node's own, unless its value devices leaves it out",
			Breaks: "regular pods get a lower MTU; with bpf.masquerade, pods on Nomad do not see their addresses",
			Remedy: "set podNetwork.fabric.nodeDevice: " + nodedevice.Skipped + " in values.yaml, " +
				"and run nomad-kubelet nomad-setup --apply (docs/network/topology.md#the-overlay-device)",
		})
	}
	return r.Checks
}
