package config

import (
	"maps"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// defaultVMNetwork gives a network to each runtime of VMs that names none.
func (n *VirtualNode) defaultVMNetwork(network string) {
	for class, r := range n.Runtimes {
		if r.Driver == translate.DriverQemu && isVMNetwork(network) {
			settings := map[string]any{translate.ConfigNetwork: network}
			maps.Copy(settings, r.Config)
			r.Config = settings
			n.Runtimes[class] = r
		}
	}
}

func isVMNetwork(v any) bool { return v == translate.VMNetworkUser || v == translate.VMNetworkTap }
