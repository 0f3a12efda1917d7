package config

import "github.com/nomad-kubelet/nomad-kubelet/translate"

// HostAccess returns the setting of the virtual node that has a Node. For "", it returns those of all virtual nodes.
func (c *Config) HostAccess(node string) (list []translate.HostAccess) {
	for _, n := range c.VirtualNodes {
		if node == "" || n.HasNode(node) {
			list = append(list, n.HostAccess)
		}
	}
	return list
}
