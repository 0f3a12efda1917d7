package config

import "fmt"

// IgnoredKeys returns the paths of the keys that are set, but have no effect. They are accepted so that existing files
// keep working.
func (c *Config) IgnoredKeys() []string {
	var keys []string
	for i, n := range c.VirtualNodes {
		if n.CompanionImage != "" {
			keys = append(keys, fmt.Sprintf("virtualNodes[%d].companionImage", i))
		}
		if n.HostAccess.ImageCache != "" {
			keys = append(keys, fmt.Sprintf("virtualNodes[%d].hostAccess.imageCache", i))
		}
	}
	return keys
}
