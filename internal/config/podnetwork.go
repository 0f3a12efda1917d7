package config

// PodNetwork is the value podNetwork of the Helm chart. The chart and nomad-setup read it.
type PodNetwork struct {
	// ConsulAddress is the URL of Consul. All machines must be able to reach it. It enables the pod network.
	ConsulAddress string `json:"consulAddress"`
	// APIServer is the URL at which Nomad clients reach Kubernetes. Default: the server in your kubeconfig.
	APIServer string `json:"apiServer"`
	// KubeProxyImage runs on Nomad clients. On Kubernetes nodes, it provides nft and iptables for netbridge.
	// Default: the official image for the version of the API server.
	KubeProxyImage string `json:"kubeProxyImage"`
	// IgnoreNetworkPolicies turns off the enforcement of NetworkPolicies on Nomad clients.
	IgnoreNetworkPolicies bool `json:"ignoreNetworkPolicies"`
	// Fabric overrides the detected address ranges and other settings of the network (docs/networking.md).
	Fabric map[string]any `json:"fabric"`
	// JobVariables are variables of deploy/nomad/netbridge.nomad.hcl.
	JobVariables map[string]string `json:"jobVariables"`
	// Agent has more settings for the agents on Kubernetes nodes (docs/networking.md).
	Agent map[string]any `json:"agent"`
	// Controller has more settings for the controller (docs/consul-services.md).
	Controller map[string]any `json:"controller"`
}
