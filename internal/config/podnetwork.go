package config

import (
	"fmt"
	"net/netip"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// PodNetwork is the section podNetwork in the Helm chart's values. The chart and nomad-setup read it.
type PodNetwork struct {
	// Enabled installs the pod network. Without consulAddress, it keeps its records in Kubernetes.
	Enabled bool `json:"enabled"`
	// ConsulAddress is the URL at which all machines reach Consul. It also enables the pod network.
	ConsulAddress string `json:"consulAddress"`
	// APIServer is the URL at which Nomad clients reach Kubernetes. Default: the server in your kubeconfig.
	APIServer string `json:"apiServer"`
	// KubeProxyImage is the container image of kube-proxy. Nomad clients run kube-proxy from it. On Kubernetes nodes,
	// the netbridge agent uses the programs of iptables from this image. Default: the official image for the API
	// server's version.
	KubeProxyImage string `json:"kubeProxyImage"`
	// IgnoreNetworkPolicies turns off the enforcement of NetworkPolicies on Nomad clients.
	IgnoreNetworkPolicies bool `json:"ignoreNetworkPolicies"`
	// Fabric has settings of the whole pod network, such as its address ranges (docs/reference/network.md). They override
	// the values that the command `nomad-kubelet nomad-setup` detects.
	Fabric map[string]any `json:"fabric"`
	// JobVariables are variables of deploy/nomad/netbridge.nomad.hcl.
	JobVariables map[string]string `json:"jobVariables"`
	// Agent has additional settings for the netbridge agents on Kubernetes nodes (docs/reference/network.md).
	Agent map[string]any `json:"agent"`
	// Controller has more settings for the netbridge controller (docs/network/consul.md).
	Controller map[string]any `json:"controller"`
}

// On reports whether the values have a pod network.
func (p PodNetwork) On() bool { return p.Enabled || p.ConsulAddress != "" }

// Validate returns an error for a setting that needs Consul, if the pod network has none.
// deploy/kubernetes/templates/netbridge.yaml has the same checks.
func (p PodNetwork) Validate() error {
	if !p.Enabled || p.ConsulAddress != "" {
		return nil
	}
	export, _ := p.Controller["export"].(map[string]any)
	for _, s := range []struct {
		key string
		set bool
	}{
		{"fabric.nodeTokens", p.Fabric["nodeTokens"] == true},
		{"agent.consul", p.Agent["consul"] != nil},
		{"controller.consul", p.Controller["consul"] != nil},
		{"controller.export.names", export["names"] != nil},
		{"controller.export.node", export["node"] != nil},
		{"jobVariables.consul_address", p.JobVariables["consul_address"] != ""},
		{"jobVariables.node_tokens", p.JobVariables["node_tokens"] == "true"},
	} {
		if s.set {
			return fmt.Errorf("podNetwork.%s needs Consul: remove it, or set podNetwork.consulAddress", s.key)
		}
	}
	return nil
}

// PodRange returns burstCIDR or its default, which is that of package fabric. It is the zero value if there is none.
func (n VirtualNode) PodRange() netip.Prefix {
	if n.BurstCIDR == "" && n.Network == translate.NetworkNetbridge {
		return netip.MustParsePrefix("10.77.0.0/16")
	}
	p, _ := netip.ParsePrefix(n.BurstCIDR) // Validate reports the error
	return p.Masked()
}
