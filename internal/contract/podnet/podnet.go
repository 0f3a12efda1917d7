// Package podnet tells the runtime and the agent which pods of a Nomad client are in the pod network.
package podnet

import (
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// Name is that of netbridge's CNI network.
const Name = "netbridge"

// Has reports whether an allocation is in the pod network. kind is empty if Nomad makes the pod's network.
func Has(allocation string, kind podns.Kind) bool {
	if kind != "" {
		return true
	}
	// The pattern is valid, because an ID has no special characters.
	results, _ := filepath.Glob(filepath.Join(assume.CNICache, "results", Name+"-"+allocation+"-*"))
	return len(results) > 0
}
