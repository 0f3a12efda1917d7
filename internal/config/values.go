package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/wrongtype"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// LocalDNS is the name server of the pod network on each client. It must match deploy/kubernetes/templates/config.yaml.
const LocalDNS = "169.254.20.53"

// nodeValues are the values of the Helm chart that decide on the configuration of virtual nodes.
type nodeValues struct {
	Config     json.RawMessage `json:"config"`
	ClusterDNS []string        `json:"clusterDNS"`
	PodNetwork struct {
		Enabled               bool   `json:"enabled"`
		ConsulAddress         string `json:"consulAddress"`
		IgnoreNetworkPolicies bool   `json:"ignoreNetworkPolicies"`
		Fabric                struct {
			BurstCIDR string `json:"burstCIDR"`
			DNS       struct {
				Servers []string `json:"servers"`
				Domain  string   `json:"domain"`
			} `json:"dns"`
		} `json:"fabric"`
	} `json:"podNetwork"`
	Oversubscription bool `json:"oversubscription"`
}

// DecodeSome decodes the keys of a values file that the type of into has, and ignores the others.
func DecodeSome(data []byte, into any) error {
	err := yaml.Unmarshal(data, into)
	if raw, invalid := yaml.YAMLToJSON(data); err != nil && invalid == nil {
		return cmp.Or(wrongtype.Explain(raw, into, false), err)
	}
	return err
}

func isValues(data []byte) bool {
	var keys map[string]json.RawMessage
	return yaml.Unmarshal(data, &keys) == nil && keys["config"] != nil
}

// LoadOrValues is [Load], but also takes a values file of the Helm chart, which it recognizes by the key config. The
// virtual nodes then get what deploy/kubernetes/templates/config.yaml adds, except for what it looks up in the cluster.
func LoadOrValues(file string) (*Config, error) {
	data, _ := textfile.Read(file) // Load reports the error
	if !isValues(data) {
		return Load[Config](file)
	}
	var v nodeValues
	if err := DecodeSome(data, &v); err != nil {
		return nil, fmt.Errorf("values %s: %w", file, err)
	}
	c := &Config{}
	err := Decode(v.Config, c)
	if err == nil {
		v.addPodNetwork(c)
		c.Complete()
		v.addOversubscription(c)
		err = c.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("values %s: config: %w", file, err)
	}
	return c, nil
}

// addOversubscription sets what the virtual nodes would learn from Nomad after install.
func (v *nodeValues) addOversubscription(c *Config) {
	if !v.Oversubscription {
		return
	}
	for i := range c.VirtualNodes {
		SetDefault(&c.VirtualNodes[i].MemoryOversubscription, new(true))
	}
}

func (v *nodeValues) addPodNetwork(c *Config) {
	if !v.PodNetwork.Enabled && v.PodNetwork.ConsulAddress == "" {
		return
	}
	if len(c.VirtualNodes) == 0 {
		c.VirtualNodes = []VirtualNode{{Name: DefaultVirtualNode}}
	}
	dns := v.PodNetwork.Fabric.DNS
	servers := slices.Concat([]string{LocalDNS}, dns.Servers, v.ClusterDNS)
	for i := range c.VirtualNodes {
		n := &c.VirtualNodes[i]
		if n.Network = cmp.Or(n.Network, translate.NetworkNetbridge); n.Network != translate.NetworkNetbridge {
			continue
		}
		n.ClusterDomain, n.NetworkPolicies = cmp.Or(n.ClusterDomain, dns.Domain), !v.PodNetwork.IgnoreNetworkPolicies
		n.BurstCIDR = cmp.Or(n.BurstCIDR, v.PodNetwork.Fabric.BurstCIDR)
		if len(n.ClusterDNS) == 0 {
			n.ClusterDNS = servers[:min(2, len(servers))]
		}
	}
}
