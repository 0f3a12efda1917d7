package config

// PodNetwork is the section podNetwork in the Helm chart's values. The chart and nomad-setup read it.
type PodNetwork struct {
	// ConsulAddress is the URL of Consul. Setting it enables the pod network. All machines must be able to reach it.
	ConsulAddress string `json:"consulAddress"`
	// APIServer is the URL at which Nomad clients reach Kubernetes. Default: the server in your kubeconfig.
	APIServer string `json:"apiServer"`
	// KubeProxyImage is the image of kube-proxy on Nomad clients. On Kubernetes nodes, netbridge uses nft and iptables
	// from this image. Default: the official image for the version of the API server.
	KubeProxyImage string `json:"kubeProxyImage"`
	// IgnoreNetworkPolicies turns off the enforcement of NetworkPolicies on Nomad clients.
	IgnoreNetworkPolicies bool `json:"ignoreNetworkPolicies"`
	// Fabric overrides the detected address ranges and other settings of the network (docs/networking.md).
	Fabric map[string]any `json:"fabric"`
	// JobVariables are variables of deploy/nomad/netbridge.nomad.hcl.
	JobVariables map[string]string `json:"jobVariables"`
	// Agent has more settings for the netbridge agents on Kubernetes nodes (docs/networking.md).
	Agent map[string]any `json:"agent"`
	// Controller has more settings for the netbridge controller (docs/consul-services.md).
	Controller map[string]any `json:"controller"`
}
