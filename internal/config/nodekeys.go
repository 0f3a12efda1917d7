package config

import (
	"maps"
	"slices"

	"k8s.io/utils/ptr"
)

// NodeKeys returns the keys of the configured labels and taints. An operator can give them our prefix.
func (n *VirtualNode) NodeKeys() []string {
	keys := slices.Sorted(maps.Keys(n.Labels))
	for _, t := range ptr.Deref(n.Taints, nil) {
		keys = append(keys, t.Key)
	}
	return keys
}
