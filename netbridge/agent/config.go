package agent

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// nodeNameEnv is the environment variable that the DaemonSet sets to spec.nodeName.
const nodeNameEnv = "NODE_NAME"

// Config is the configuration file of the command `netbridge agent`.
type Config struct {
	// Fabric is the name of the pod network. It is a part of each key in the store.
	Fabric string               `json:"fabric,omitempty"`
	Node   Node                 `json:"node"`
	Consul config.Consul        `json:"consul,omitempty"`
	Nomad  config.OptionalNomad `json:"nomad,omitempty"`
	// Kubernetes configures the connection to the API server. The agent needs it to read this machine's Node object
	// and the NetworkPolicies, and for the records of a pod network without Consul.
	Kubernetes config.Kubernetes `json:"kubernetes,omitempty"`
	CNI        CNI               `json:"cni,omitempty"`
	DNS        DNS               `json:"dns,omitempty"`
	Watch      Watch             `json:"watch,omitempty"`
	// NetworkPolicies makes a Nomad client enforce NetworkPolicies. It requires access to Kubernetes and Nomad.
	NetworkPolicies bool `json:"networkPolicies,omitempty"`
	// StateDir is the directory for the saved list of peers and the addresses of pods. It must survive a reboot.
	StateDir string `json:"stateDir,omitempty"`
	// Socket is the Unix socket for the command `netbridge status`.
	Socket string `json:"socket,omitempty"`
	// MetricsAddress is the address that serves Prometheus metrics at /metrics, or "none".
	MetricsAddress string `json:"metricsAddress,omitempty"`
	// Device is the name of the overlay device. On a Kubernetes node, the default is nodeDevice of the fabric.
	Device    string `json:"device,omitempty"`
	LogLevel  string `json:"logLevel,omitempty"`
	LogFormat string `json:"logFormat,omitempty"`

	// defaultDevice is true if Complete has set Device.
	defaultDevice bool
}

// Node describes this machine.
type Node struct {
	// Kind is nomad or k8s.
	Kind string `json:"kind"`
	// ID is the ID of the Nomad client, or the UID of the Kubernetes Node. If it is empty, the
	// agent reads it from Nomad or the API server.
	ID string `json:"id,omitempty"`
	// Name is the name of this machine's Node object. The default is the environment variable NODE_NAME.
	Name string `json:"name,omitempty"`
	// Endpoint is this machine's real address, to which other nodes send tunnel packets. The default is the source
	// address of the default route.
	Endpoint string `json:"endpoint,omitempty"`
	// Site names the network of a Nomad client. If the fabric has a relay, only clients with the same site exchange
	// packets directly.
	Site string `json:"site,omitempty"`
	// PodCIDRs are the pod ranges of a Kubernetes node. The default is spec.podCIDRs of the Node.
	PodCIDRs []netip.Prefix `json:"podCIDRs,omitempty"`
	// Blocks is the number of address blocks that a Nomad client reserves when the agent starts.
	Blocks int `json:"blocks,omitempty"`
}

// Watch configures how the agent watches the records of other nodes.
type Watch struct {
	// Parts splits the node records into groups that the agent watches separately. It is 1 or 16. With 1, Consul sends
	// all records after each change. With 16, Consul sends only the changed group, but the agent needs 32 connections:
	// 16 for Nomad clients and 16 for Kubernetes nodes.
	Parts int `json:"parts,omitempty"`
}

// CNI configures the network that allocations join.
type CNI struct {
	// ConfigDir is the cni_config_dir of the Nomad client.
	ConfigDir string `json:"configDir,omitempty"`
	Bridge    string `json:"bridge,omitempty"`
	// HostPorts, if true, makes the ports of allocations reachable at the Nomad client's address.
	HostPorts bool `json:"hostPorts,omitempty"`
}

// DNS configures the DNS server for pods on a Nomad client. The cluster's domain is set elsewhere, in
// fabric.Settings.
type DNS struct {
	// Address is the IP address of the DNS server. If it is empty, the netbridge agent runs no DNS server. Use the same
	// address on all clients. A link-local address such as 169.254.20.53 cannot conflict with other machines.
	Address netip.Addr `json:"address,omitzero"`
	// ConsulDomain is Consul's DNS domain. Queries for names in it are forwarded to ConsulAddress.
	ConsulDomain  string `json:"consulDomain,omitempty"`
	ConsulAddress string `json:"consulAddress,omitempty"`
	// Upstream are the servers for all other names, as host:port. The default is the name servers
	// in /etc/resolv.conf. With dns.allNames of the fabric, the cluster's DNS takes their place.
	Upstream []string `json:"upstream,omitempty"`
}

// Complete sets empty fields to their defaults.
func (c *Config) Complete() {
	config.SetDefault(&c.Fabric, "default")
	config.SetDefault(&c.StateDir, "/var/lib/netbridge")
	config.SetDefault(&c.Socket, "/run/netbridge/agent.sock")
	config.SetDefault(&c.MetricsAddress, "127.0.0.1:9477")
	if c.Device == "" {
		c.Device, c.defaultDevice = nodedevice.Plain, true
	}
	config.SetDefault(&c.Watch.Parts, 1)
	config.SetDefault(&c.LogLevel, "info")
	config.SetDefault(&c.LogFormat, "text")
	config.SetDefault(&c.DNS.ConsulDomain, "consul")
	if !c.Kubernetes.HasRecords() {
		config.SetDefault(&c.DNS.ConsulAddress, "127.0.0.1:8600")
	}
	config.SetDefault(&c.CNI.Bridge, "nbr0")
	if c.Node.Kind == fabric.KindK8s && c.Node.ID == "" {
		config.SetDefault(&c.Node.Name, os.Getenv(nodeNameEnv))
	}
	if c.Node.Kind == fabric.KindNomad {
		config.SetDefault(&c.Node.Blocks, 1)
		config.SetDefault(&c.CNI.ConfigDir, "/opt/cni/config")
	}
}

// Validate checks the configuration. Each error starts with the key of the wrong setting.
func (c *Config) Validate() error {
	errs := []error{c.Kubernetes.CheckStore(c.Consul)}
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if strings.ContainsAny(c.Fabric, "/ ") {
		bad("fabric: %q must not contain slashes or spaces", c.Fabric)
	}
	switch c.Node.Kind {
	case fabric.KindNomad:
		if len(c.Node.PodCIDRs) > 0 {
			bad("node.podCIDRs: remove it, a Nomad client claims its ranges itself")
		}
		if c.Node.Name != "" {
			bad("node.name: remove it, it is only for Kubernetes nodes")
		}
		if c.Node.Blocks < 1 {
			bad("node.blocks: %d must be at least 1", c.Node.Blocks)
		}
	case fabric.KindK8s:
		switch {
		case c.Node.ID == "" && c.Node.Name == "":
			bad("node.name: required, unless you set the environment variable %s or node.id", nodeNameEnv)
		case c.Node.ID != "" && c.Node.Name != "":
			bad("node.id and node.name: set only one of them")
		case c.Node.ID != "" && len(c.Node.PodCIDRs) == 0:
			bad("node.podCIDRs: required with node.id; or set node.name instead of node.id")
		}
		if c.Node.Site != "" {
			bad("node.site: remove it, it is only for Nomad clients")
		}
		if c.Node.Blocks != 0 {
			bad("node.blocks: remove it, it is only for Nomad clients")
		}
	default:
		bad("node.kind: %q is neither nomad nor k8s", c.Node.Kind)
	}
	if c.NetworkPolicies && (c.Node.Kind != fabric.KindNomad || c.Nomad.Disabled) {
		bad("networkPolicies: remove it, it requires node.kind nomad and access to Nomad")
	}
	if c.Node.Endpoint != "" {
		if a, err := netip.ParseAddr(c.Node.Endpoint); err != nil || !a.Is4() {
			bad("node.endpoint: %q is not an IPv4 address", c.Node.Endpoint)
		}
	}
	// Allow at most 15 bytes in a device name. IFNAMSIZ is 16, including the final zero byte (linux/if.h).
	for key, name := range map[string]string{"device": c.Device, "cni.bridge": c.CNI.Bridge} {
		if len(name) > 15 || strings.ContainsAny(name, "/ ") {
			bad("%s: %q is not a valid device name", key, name)
		}
	}
	if d := c.DNS; d.Address.IsValid() {
		switch {
		case !d.Address.Is4():
			bad("dns.address: %s is not an IPv4 address", d.Address)
		case c.Node.Kind != fabric.KindNomad:
			bad("dns.address: remove it, pods on a Kubernetes node use the cluster's DNS")
		}
	}
	servers := c.DNS.Upstream
	if c.DNS.ConsulAddress != "" {
		servers = append([]string{c.DNS.ConsulAddress}, servers...)
	}
	for _, server := range servers {
		if _, err := netip.ParseAddrPort(server); err != nil {
			bad("dns: %q is not an IP address with a port", server)
		}
	}
	if p := c.Watch.Parts; p != 1 && p != registry.Parts {
		bad("watch.parts: %d is neither 1 nor %d", p, registry.Parts)
	} else if p != 1 && c.Kubernetes.HasRecords() {
		bad("watch.parts: remove it, Kubernetes sends only the changed records")
	} else if id := c.Node.ID; p == registry.Parts && id != "" {
		// Check the ID from the configuration. If watch.parts is 16, the ID must start with 0-9 or a-f.
		if err := registry.CheckParts(fabric.ID(c.Node.Kind + "/" + id)); err != nil {
			bad("watch.parts: %v", err)
		}
	}
	if c.MetricsAddress != "none" {
		if _, _, err := net.SplitHostPort(c.MetricsAddress); err != nil {
			bad("metricsAddress: %v", err)
		}
	}
	return errors.Join(errs...)
}
