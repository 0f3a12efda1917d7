package vm

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// withdrawnFeatures are those that no guest uses. Intel has withdrawn PCOMMIT before any CPU had it, but the model max
// of qemu 7.2 has it.
var withdrawnFeatures = map[string]uint64{"7.0.EBX": 1 << 22}

// hasFeaturesOf reports whether a guest that ran on the other CPU misses nothing. New microcode may add features.
func hasFeaturesOf(c, other *monitor.CPU) bool {
	for word, bits := range other.Features {
		if bits&^c.Features[word]&^withdrawnFeatures[word] != 0 {
			return false
		}
	}
	return true
}
