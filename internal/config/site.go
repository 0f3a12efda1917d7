package config

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// ChartClasses are the RuntimeClasses of the Helm chart. A site has its own copies, which select the same runtimes.
var ChartClasses = []string{"nomad-vm", translate.SandboxClass, vmpod.Class}

// Site returns [Config.Site].
func (n *VirtualNode) Site() site.Name { return site.Of(n.Labels) }

func (c *Config) validateSite(bad func(string, ...any)) {
	if err := c.Site.Validate(); err != nil {
		bad("site: %v", err)
	}
	for i, n := range c.VirtualNodes {
		if n.Site() != c.Site {
			bad("virtualNodes[%d].labels[%s]: remove it, and set site", i, site.Label)
		}
		if c.Site != "" && n.Name == DefaultVirtualNode {
			bad("virtualNodes[%d].name: %q belongs to the release without a site: use %s", i, n.Name, c.Site.Object(n.Name))
		}
		if c.Site != "" && n.Network == translate.NetworkNetbridge {
			bad("virtualNodes[%d].network: only the release without a site can have the pod network: use bridge", i)
		}
	}
}
